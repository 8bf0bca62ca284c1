"""What a model is: its fields, keys and shards, and how its objects are loaded and compared. Start at models.py."""
