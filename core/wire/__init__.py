"""What clients and nodes must agree on beyond the protobuf definitions: frames, tokens, statuses and pages.

Each module stands for one format or rule. For example, status.py has the errors, and page_token.py the page tokens.
"""
