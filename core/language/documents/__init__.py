"""JSON: how records are written as JSON, and how JSON records are patched and compared.

Start at merge_patch.py for patches, and at json_forms.py for the JSON that the command line, exports and REST show.
"""
