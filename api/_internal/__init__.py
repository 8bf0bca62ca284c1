"""What clients, commands and nodes share. Programs must not import it: any release may change it."""
