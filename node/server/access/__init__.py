"""Authentication, permissions, rate limits and the audit log. Start with access_control.py."""
