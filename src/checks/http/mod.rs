//! HTTP checks: 2xx is passing, 429 is warning, anything else is critical.

mod chunks;
mod expectation;
mod request;
mod response;
mod url;

pub use expectation::Patterns;
pub use response::{Body, ResponseError, ResponseHead, ResponseReader};

use super::script::captured;
use super::tls::{self, ApplicationProtocol, TlsError};
use super::{ProbeSetting, RunLimits, critical};
use muster_health::CheckResult;
use muster_model::{CheckStatus, HttpExpectation, HttpProbe, MaskedUrl, Redirects, quote};
use muster_runtime::{OutputTail, Runtime, timeout};
use muster_tls::MaybeTls;
use request::{CheckRequest, CheckRequestError};
use std::fmt;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use url::{Scheme, Url, UrlError};

/// The same limit as in Go's client.
const MAX_REDIRECTS: usize = 10;

/// A longer body is truncated, and the output says so.
const MAX_BODY_BYTES: u64 = 1 << 20;

/// Read buffer size. Responses to checks are seldom longer.
const PIECE: usize = 2048;

/// Sends the request, follows redirects and evaluates the response.
pub async fn run<R: Runtime>(
    probe: &HttpProbe,
    bounds: RunLimits,
    setting: &ProbeSetting,
) -> CheckResult {
    let method = if probe.method.is_empty() {
        "GET"
    } else {
        &probe.method
    };
    let mut answer = ResponseProgress {
        head: None,
        body: OutputTail::new(bounds.output),
        whole: None,
        broken: None,
        is_endless: false,
    };
    if probe
        .expect
        .as_ref()
        .is_some_and(|expect| !expect.body.is_empty())
    {
        answer.whole = Some(Vec::new());
    }
    let failed = match timeout::<R, _>(
        bounds.timeout,
        follow::<R>(probe, method, &mut answer, setting),
    )
    .await
    {
        Ok(done) => done.err().map(|failed| failed.to_string()),
        Err(_) if answer.head.is_some() => {
            answer.is_endless = true;
            Some("context deadline exceeded (Client.Timeout or context cancellation while reading body)".into())
        }
        Err(_) => Some(
            "context deadline exceeded (Client.Timeout exceeded while awaiting headers)".into(),
        ),
    };
    // The status decides, unless the body never ends: a service that hangs mid-response is not healthy.
    match (&answer.head, failed) {
        (Some(head), failed) => evaluate(probe, method, head, &answer, failed, &setting.patterns),
        (None, failed) => critical(format!(
            "{} {}: {}",
            titled(method),
            quote(&MaskedUrl(&probe.url).to_string()),
            failed.unwrap_or_default()
        )),
    }
}

/// The part of the response received so far.
struct ResponseProgress {
    head: Option<ResponseHead>,
    body: OutputTail,
    /// The whole body, up to [`MAX_BODY_BYTES`], if an assertion needs it.
    whole: Option<Vec<u8>>,
    /// Why the body is incomplete.
    broken: Option<String>,
    /// Whether the body was still arriving at the timeout.
    is_endless: bool,
}

impl ResponseProgress {
    fn take_body(&mut self, piece: &[u8]) {
        self.body.write(piece);
        if let Some(whole) = &mut self.whole {
            whole.extend_from_slice(piece);
        }
    }

    fn forget_body(&mut self) {
        self.body = OutputTail::new(self.body.limit());
        if let Some(whole) = &mut self.whole {
            whole.clear();
        }
    }
}

/// Why there is no response.
#[derive(Debug)]
enum HttpError {
    Url(UrlError),
    Request(CheckRequestError),
    Connect(TlsError),
    Stream(&'static str, io::Error),
    Response(ResponseError),
    TooManyRedirects,
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HttpError::Url(cause) => cause.fmt(f),
            HttpError::Request(cause) => cause.fmt(f),
            HttpError::Connect(cause) => cause.fmt(f),
            HttpError::Stream(step, cause) => {
                write!(f, "{step}: {}", muster_runtime::os_text(cause))
            }
            HttpError::Response(cause) => cause.fmt(f),
            HttpError::TooManyRedirects => write!(f, "stopped after {MAX_REDIRECTS} redirects"),
        }
    }
}

impl std::error::Error for HttpError {}

/// Follows redirects. The final response, possibly partial, is left in `answer`.
async fn follow<R: Runtime>(
    probe: &HttpProbe,
    method: &str,
    answer: &mut ResponseProgress,
    setting: &ProbeSetting,
) -> Result<(), HttpError> {
    let origin = Url::parse(&probe.url).map_err(HttpError::Url)?;
    let (mut url, mut method, mut body) = (origin.clone(), method, probe.body.as_str());
    for _ in 0..=MAX_REDIRECTS {
        let request = CheckRequest {
            method,
            url: &url,
            origin: &origin,
            probe,
            body,
        }
        .encode()
        .map_err(HttpError::Request)?;
        let kind = if method == "HEAD" {
            Body::None
        } else {
            Body::Allowed
        };
        let stream = connect::<R>(&url, probe, setting).await?;
        let Some(location) = exchange(stream, &request, kind, probe.redirects, answer).await?
        else {
            return Ok(());
        };
        // As every client does (RFC 9110, section 15.4): only 307 and 308 repeat the method and the body.
        if !matches!(location.status, 307 | 308) {
            (method, body) = (if method == "HEAD" { "HEAD" } else { "GET" }, "");
        }
        url = url.join(&location.to).map_err(HttpError::Url)?;
    }
    Err(HttpError::TooManyRedirects)
}

struct Redirect {
    status: u16,
    to: String,
}

async fn connect<R: Runtime>(
    url: &Url,
    probe: &HttpProbe,
    setting: &ProbeSetting,
) -> Result<MaybeTls<R::TcpStream>, HttpError> {
    let tls = match url.scheme {
        Scheme::Http => None,
        Scheme::Https => Some(&probe.tls),
    };
    tls::connect::<R>(
        &url.dial_address(),
        tls,
        ApplicationProtocol::Http1,
        &setting.tls,
    )
    .await
    .map_err(HttpError::Connect)
}

/// Sends one request. Returns the redirect, or `None` if `answer` holds the final response.
async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &[u8],
    kind: Body,
    redirects: Redirects,
    answer: &mut ResponseProgress,
) -> Result<Option<Redirect>, HttpError> {
    stream
        .write_all(request)
        .await
        .map_err(|cause| HttpError::Stream("write", cause))?;
    stream
        .flush()
        .await
        .map_err(|cause| HttpError::Stream("write", cause))?;
    let mut reader = ResponseReader::new(kind);
    let mut piece = Vec::with_capacity(PIECE);
    loop {
        piece.clear();
        let took = match stream.read_buf(&mut piece).await {
            Ok(0) => reader.end(),
            Ok(_) => reader.take(&piece, &mut |bytes| answer.take_body(bytes)),
            Err(cause) if reader.head().is_none() => return Err(HttpError::Stream("read", cause)),
            Err(cause) => {
                answer.broken = Some(muster_runtime::os_text(&cause));
                return Ok(None);
            }
        };
        if answer.head.is_none()
            && let Some(head) = reader.head()
        {
            if let Some(redirect) = redirect_of(head, redirects) {
                answer.forget_body();
                return Ok(Some(redirect));
            }
            answer.head = Some(head.clone());
            if head.is_event_stream && answer.whole.is_none() {
                return Ok(None);
            }
        }
        if let Err(refused) = took {
            return Err(HttpError::Response(refused));
        }
        if reader.is_done() {
            return Ok(None);
        }
        if answer.body.written() >= MAX_BODY_BYTES {
            answer.broken = Some(format!(
                "the body is longer than {MAX_BODY_BYTES} bytes and was not read further"
            ));
            return Ok(None);
        }
    }
}

/// The redirect to follow, if any. A 3xx without `Location` is a final response.
fn redirect_of(head: &ResponseHead, redirects: Redirects) -> Option<Redirect> {
    match redirects {
        Redirects::Follow if matches!(head.status, 301 | 302 | 303 | 307 | 308) => head
            .location
            .as_ref()
            .filter(|to| !to.is_empty())
            .map(|to| Redirect {
                status: head.status,
                to: to.clone(),
            }),
        Redirects::Follow | Redirects::Refuse => None,
    }
}

/// Turns a response into a check result. `failed` is the reason for an incomplete body.
fn evaluate(
    probe: &HttpProbe,
    method: &str,
    head: &ResponseHead,
    answer: &ResponseProgress,
    failed: Option<String>,
    patterns: &Patterns,
) -> CheckResult {
    let by_status = match head.status {
        200..=299 => CheckStatus::Passing,
        429 => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    };
    let whole = answer.whole.as_deref().unwrap_or_default();
    let fault = probe
        .expect
        .as_ref()
        .and_then(|expect| expectation::fault(expect, head.status, whole, patterns));
    let is_endless = answer.is_endless && !head.is_event_stream;
    let fault =
        fault.or_else(|| is_endless.then(|| "the body did not end within the timeout".to_owned()));
    let status = match (&fault, &probe.expect) {
        (Some(_), _) => CheckStatus::Critical,
        (
            None,
            Some(HttpExpectation {
                status: Some(_), ..
            }),
        ) => CheckStatus::Passing,
        (None, Some(HttpExpectation { status: None, .. }) | None) => by_status,
    };
    let because = fault.map(|fault| format!(" ({fault})")).unwrap_or_default();
    let mut output = format!(
        "HTTP {method} {}: {}{because} Output: {}",
        MaskedUrl(&probe.url),
        head.status_line,
        captured(&answer.body)
    );
    if let Some(broken) = answer.broken.as_ref().or(failed.as_ref()) {
        output.push_str(&format!("\n... ({broken})"));
    }
    CheckResult { status, output }
}

/// `GET` as Go's errors write it: `Get`.
fn titled(method: &str) -> String {
    let mut titled = method.to_ascii_lowercase();
    if let Some(first) = titled.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    titled
}

#[cfg(test)]
mod tests;
