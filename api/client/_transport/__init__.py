"""What both clients need to reach a node: channels, TLS, tokens, contexts, and their lifetime across forks."""
