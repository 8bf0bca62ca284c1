"""Who sends a request, whether its rights and rate limits allow it, and the audit log."""
