"""The error of certificates."""


class CertificateError(Exception):
    """A certificate or its key can't be created or used. The message names the file and says why."""
