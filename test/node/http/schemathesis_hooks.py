"""Omits the requests whose responses the document cannot predict."""

from urllib.parse import quote

import schemathesis

# Half of the server's 16 KiB for the request line and headers.
URL_BYTES_MAX = 8192


def has_numeric_timestamp(body):
    """The API accepts epoch milliseconds, but the document has only the form that generators handle."""
    if isinstance(body, list):
        return any(map(has_numeric_timestamp, body))
    if not isinstance(body, dict):
        return False
    return isinstance(body.get("timestamp"), (int, float)) or has_numeric_timestamp(body.get("records"))


@schemathesis.hook
def filter_case(context, case):
    # Bun's HTTP server rejects a very long URL with 431 before any route runs.
    parameters = f"{case.path_parameters}{case.query}"
    return len(quote(parameters)) <= URL_BYTES_MAX and not has_numeric_timestamp(case.body)
