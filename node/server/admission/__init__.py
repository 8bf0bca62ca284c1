"""Admission control: limits the requests that a node takes, and their memory (P12, P13). Start with admission.py."""
