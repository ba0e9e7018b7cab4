//! Protocol-level checks, a Muster extension. They prove more than an open port: a query is answered, a name resolves,
//! a sender is accepted. The few messages are encoded by hand, because a client library would bring its own sockets,
//! pools and timers.

mod connection;
mod dns;
mod mysql;
mod postgres;
mod redis;
mod scram;
mod smtp;
#[cfg(test)]
mod tests;

pub use dns::{DnsSummary, query_dns};

use super::dial::DialError;
use super::tls::TlsError;
use super::{ProbeSetting, RunLimits, critical, dial, passing};
use muster_health::CheckResult;
use muster_model::{CertificateTrust, NativeProbe, Protocol, TlsProbe};
use muster_runtime::{Runtime, timeout};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::Ipv6Addr;

/// Why a protocol-level check failed.
#[derive(Debug)]
enum NativeError {
    Dial(DialError),
    Tls(TlsError),
    Stream(io::Error),
    /// The connection closed in the middle of the exchange.
    Ended,
    /// The response exceeds this many bytes.
    TooLong(usize),
    /// The response violates the protocol.
    Unexpected(&'static str, String),
    /// The server returned this error.
    Refused(String),
    /// An invalid parameter: name, value and rule.
    Parameter(&'static str, String, &'static str),
    /// The server requires something that the definition lacks.
    Lacking(&'static str),
    /// The server requires an unsupported authentication method.
    Unspoken(String),
    /// The response is valid, but not the expected one.
    NotAsAsked(String),
}

impl fmt::Display for NativeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NativeError::Dial(cause) => cause.fmt(f),
            NativeError::Tls(cause) => cause.fmt(f),
            NativeError::Stream(cause) => f.write_str(&muster_runtime::os_text(cause)),
            NativeError::Ended => f.write_str("the server closed the connection"),
            NativeError::TooLong(max) => write!(f, "the answer is longer than {max} bytes"),
            NativeError::Unexpected(expected, came) => {
                write!(f, "expected {expected}, got {came:?}")
            }
            NativeError::Refused(said) => f.write_str(said),
            NativeError::Parameter(name, value, rule) => {
                write!(f, "{name} is {value:?}: it must be {rule}")
            }
            NativeError::Lacking(what) => {
                write!(f, "the server asks for {what}, and the check has none")
            }
            NativeError::Unspoken(what) => write!(
                f,
                "the server asks for authentication by {what}, which this check does not speak"
            ),
            NativeError::NotAsAsked(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for NativeError {}

impl From<DialError> for NativeError {
    fn from(cause: DialError) -> NativeError {
        NativeError::Dial(cause)
    }
}

impl From<TlsError> for NativeError {
    fn from(cause: TlsError) -> NativeError {
        NativeError::Tls(cause)
    }
}

impl From<io::Error> for NativeError {
    fn from(cause: io::Error) -> NativeError {
        match cause.kind() {
            io::ErrorKind::UnexpectedEof => NativeError::Ended,
            _ => NativeError::Stream(cause),
        }
    }
}

/// The address and parameters of one check.
struct NativeRequest<'a> {
    /// `host:port`.
    addr: String,
    params: &'a BTreeMap<String, String>,
}

impl<'a> NativeRequest<'a> {
    /// The value of a parameter, or `otherwise`.
    fn param(&self, name: &str, otherwise: &'a str) -> &'a str {
        self.params
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
            .unwrap_or(otherwise)
    }

    /// The TLS settings from the parameter `tls`: `verified`, `any` or absent.
    fn tls(&self) -> Result<Option<TlsProbe>, NativeError> {
        let trust = match self.param("tls", "") {
            "" => return Ok(None),
            "verified" => CertificateTrust::Verified,
            "any" => CertificateTrust::Any,
            other => {
                return Err(NativeError::Parameter(
                    "tls",
                    other.to_owned(),
                    "\"verified\" or \"any\"",
                ));
            }
        };
        Ok(Some(TlsProbe {
            trust,
            server_name: String::new(),
        }))
    }
}

/// Runs the check. The output has the server's response or the error.
pub async fn run<R: Runtime>(
    probe: &NativeProbe,
    bounds: RunLimits,
    setting: &ProbeSetting,
) -> CheckResult {
    let (name, port) = match probe.protocol {
        Protocol::Postgres => ("postgres", 5432),
        Protocol::Redis => ("redis", 6379),
        Protocol::Mysql => ("mysql", 3306),
        Protocol::Dns => ("dns", 53),
        Protocol::Smtp => ("smtp", 25),
    };
    let asked = NativeRequest {
        addr: with_port(&probe.addr, port),
        params: &probe.params,
    };
    let connection = async {
        match probe.protocol {
            Protocol::Postgres => postgres::ask::<R>(&asked, setting).await,
            Protocol::Redis => redis::ask::<R>(&asked).await,
            Protocol::Mysql => mysql::ask::<R>(&asked, setting).await,
            Protocol::Dns => dns::ask::<R>(&asked, bounds.timeout).await,
            Protocol::Smtp => smtp::ask::<R>(&asked).await,
        }
    };
    let said = |what: &str| format!("{name} {}: {what}", asked.addr);
    match timeout::<R, _>(bounds.timeout, connection).await {
        Ok(Ok(answer)) => passing(said(&answer)),
        Ok(Err(cause)) => critical(said(&cause.to_string())),
        Err(_) => critical(said("context deadline exceeded")),
    }
}

/// Appends `port` if `addr` has none.
fn with_port(addr: &str, port: u16) -> String {
    if addr.parse::<Ipv6Addr>().is_ok() {
        return format!("[{addr}]:{port}");
    }
    if dial::split(addr).is_some() {
        addr.to_owned()
    } else {
        format!("{addr}:{port}")
    }
}
