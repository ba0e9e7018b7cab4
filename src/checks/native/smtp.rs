//! SMTP checks (RFC 5321): the server greets and accepts a sender. No mail is sent.

use super::connection::ServerConnection;
use super::{NativeError, NativeRequest};
use crate::dial;
use muster_runtime::Runtime;
use tokio::io::{AsyncRead, AsyncWrite};

/// Applies to one multiline reply.
const MAX_LINES: usize = 128;

pub async fn ask<R: Runtime>(asked: &NativeRequest<'_>) -> Result<String, NativeError> {
    let (helo, from) = (
        one_word(asked, "helo", "localhost")?,
        one_word(asked, "from", "")?,
    );
    let mut connection = ServerConnection::new(dial::tcp::<R>(&asked.addr).await?);
    let greeting = expect(&mut connection, "220").await?;
    connection
        .say(format!("EHLO {helo}\r\n").as_bytes())
        .await?;
    expect(&mut connection, "250").await?;
    connection
        .say(format!("MAIL FROM:<{from}>\r\n").as_bytes())
        .await?;
    expect(&mut connection, "250").await?;
    connection.say(b"RSET\r\n").await?;
    expect(&mut connection, "250").await?;
    // The result does not depend on the reply to `QUIT`.
    let _ = connection.say(b"QUIT\r\n").await;
    Ok(greeting)
}

/// A parameter, validated so that it cannot inject a second command.
fn one_word<'a>(
    asked: &NativeRequest<'a>,
    name: &'static str,
    otherwise: &'a str,
) -> Result<&'a str, NativeError> {
    let word = asked.param(name, otherwise);
    if word.contains(|c: char| c.is_whitespace() || c.is_control() || "<>".contains(c)) {
        return Err(NativeError::Parameter(name, word.to_owned(), "one word"));
    }
    Ok(word)
}

/// Reads a reply, checks that its code is `wanted`, and returns its last line.
async fn expect<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut ServerConnection<S>,
    wanted: &'static str,
) -> Result<String, NativeError> {
    for _ in 0..MAX_LINES {
        let line = connection.line().await?;
        let is_reply = line.len() >= 3 && line.as_bytes()[..3].iter().all(u8::is_ascii_digit);
        if !is_reply {
            return Err(NativeError::Unexpected(
                "a reply of SMTP",
                line.chars().take(64).collect(),
            ));
        }
        if line.as_bytes().get(3) == Some(&b'-') {
            continue;
        }
        return if line.starts_with(wanted) {
            Ok(line)
        } else {
            Err(NativeError::Refused(line))
        };
    }
    Err(NativeError::Unexpected(
        "the end of a reply",
        format!("{MAX_LINES} lines"),
    ))
}
