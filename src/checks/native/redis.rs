//! Redis checks (RESP 2): the server answers `PING`, or has the expected role.

use super::connection::ServerConnection;
use super::{NativeError, NativeRequest};
use crate::dial;
use muster_runtime::Runtime;
use tokio::io::{AsyncRead, AsyncWrite};

pub async fn ask<R: Runtime>(asked: &NativeRequest<'_>) -> Result<String, NativeError> {
    let mut connection = ServerConnection::new(dial::tcp::<R>(&asked.addr).await?);
    let (user, password) = (asked.param("user", ""), asked.param("password", ""));
    if !password.is_empty() {
        let auth: &[&str] = if user.is_empty() {
            &["AUTH", password]
        } else {
            &["AUTH", user, password]
        };
        connection.say(&command(auth)).await?;
        expect(&mut connection, "+OK").await?;
    }
    let wanted = asked.param("role", "");
    if wanted.is_empty() {
        connection.say(&command(&["PING"])).await?;
        return expect(&mut connection, "+PONG")
            .await
            .map(|()| "PONG".to_owned());
    }
    connection.say(&command(&["ROLE"])).await?;
    let role = role(&mut connection).await?;
    // Replicas are still called by their old name on the wire.
    let is_wanted = role == wanted || (role == "slave" && wanted == "replica");
    if is_wanted {
        Ok(format!("role {role}"))
    } else {
        Err(NativeError::NotAsAsked(format!(
            "the server's role is {role}, not {wanted}"
        )))
    }
}

/// Encodes a command as an array of bulk strings, so that arguments cannot inject commands.
fn command(words: &[&str]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len());
    for word in words {
        out.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    out.into_bytes()
}

/// The next line. An error reply becomes an `Err`.
async fn line<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut ServerConnection<S>,
) -> Result<String, NativeError> {
    let line = connection.line().await?;
    match line.strip_prefix('-') {
        Some(text) => Err(NativeError::Refused(text.to_owned())),
        None => Ok(line),
    }
}

async fn expect<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut ServerConnection<S>,
    wanted: &'static str,
) -> Result<(), NativeError> {
    let came = line(connection).await?;
    if came == wanted {
        Ok(())
    } else {
        Err(NativeError::Unexpected(wanted, came))
    }
}

/// The first element of the reply to `ROLE`.
async fn role<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut ServerConnection<S>,
) -> Result<String, NativeError> {
    let array = line(connection).await?;
    let string = if array.starts_with('*') {
        line(connection).await?
    } else {
        array
    };
    if !string.starts_with('$') {
        return Err(NativeError::Unexpected("a role", string));
    }
    line(connection).await
}
