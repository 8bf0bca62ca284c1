"""Code that clients, commands and nodes share. Applications must not import it: any release may change it."""
