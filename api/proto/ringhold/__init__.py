"""The protobuf packages `ringhold.*`. Only v1/ is public."""
