"""Omits requests with very long URLs, which Bun's HTTP server rejects with 431 before any route runs."""

from urllib.parse import quote

import schemathesis

# Half of the server's 16 KiB for the request line and headers.
URL_BYTES_MAX = 8192


@schemathesis.hook
def filter_case(context, case):
    parameters = f"{case.path_parameters}{case.query}"
    return len(quote(parameters)) <= URL_BYTES_MAX
