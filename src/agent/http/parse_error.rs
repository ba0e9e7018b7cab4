//! Bodies for the responses that hyper sends by itself when it cannot parse a request. They have none, and no hook.

use bytes::Bytes;

/// What follows the status in such a response, after HTTP/1.1 and after HTTP/1.0. Every response of the agent has a
/// `Date`, so none looks like this.
const BARE_HEADERS: [&[u8]; 2] = [
    b"\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
    b"\r\nContent-Length: 0\r\n\r\n",
];

const EXPLANATIONS: [(&str, &str); 3] = [
    (
        "400 Bad Request",
        "Malformed HTTP request: check its first line and its headers. In a URL, write a space as %20",
    ),
    (
        "414 URI Too Long",
        "The URL is too long: it may have 65534 bytes",
    ),
    (
        "431 Request Header Fields Too Large",
        "The request's headers are too large: it may have 100 of them, within http_config.max_header_bytes",
    ),
];

/// The response to send instead of `written`, if that is one of hyper's own.
pub(super) fn explained(written: &[u8]) -> Option<Bytes> {
    let status_line = BARE_HEADERS
        .iter()
        .find_map(|headers| written.strip_suffix(*headers))?;
    let (status, text) = EXPLANATIONS
        .iter()
        .find(|(status, _)| status_line.get("HTTP/1.1 ".len()..) == Some(status.as_bytes()))?;

    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{text}",
        text.len()
    );
    Some(response.into())
}
