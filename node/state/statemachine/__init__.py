"""What a committed command does to the rows. State machines are deterministic and read no local state."""
