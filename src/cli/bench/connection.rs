//! A keep-alive HTTP connection that allocates nothing for a request. The load generator often shares its CPUs with
//! the agent, so its own work would lower the result.

use crate::client::{unanswered, unexpected};
use crate::http::{AgentStream, HttpAddress, HttpRequest, HttpResponse, connect};
use httparse::Status;
use std::io::{self, Write};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_HEADERS: usize = 64;
const READ_BYTES: usize = 2_048;

/// An agent, and the headers of every request.
pub(super) struct LoadTarget {
    pub address: HttpAddress,
    headers: String,
}

impl LoadTarget {
    pub fn new(address: &HttpAddress, template: &HttpRequest) -> Arc<LoadTarget> {
        let headers: String = template
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        Arc::new(LoadTarget {
            headers: format!("Host: {}\r\n{headers}", address.authority()),
            address: address.clone(),
        })
    }
}

pub(super) struct LoadConnection {
    target: Arc<LoadTarget>,
    /// Taken during I/O, so that an error or a timeout closes it.
    stream: Option<AgentStream>,
    buffer: Vec<u8>,
    pub response: HttpResponse,
}

impl LoadConnection {
    pub fn new(target: &Arc<LoadTarget>) -> LoadConnection {
        LoadConnection {
            target: target.clone(),
            stream: None,
            buffer: Vec::new(),
            response: HttpResponse::default(),
        }
    }

    /// `line` is the method and the target, in pieces. Any status but 200 is an error.
    pub async fn exchange(&mut self, line: &[&str], body: &[u8]) -> Result<(), String> {
        self.send(line, body).await?;
        self.receive().await
    }

    pub async fn send(&mut self, line: &[&str], body: &[u8]) -> Result<(), String> {
        self.buffer.clear();
        let (method, path) = line[0].split_at(line[0].find('/').unwrap_or(line[0].len()));
        [method, self.target.address.prefix(), path]
            .iter()
            .chain(&line[1..])
            .chain(&[" HTTP/1.1\r\n", &self.target.headers])
            .for_each(|piece| self.buffer.extend_from_slice(piece.as_bytes()));
        if !body.is_empty() {
            _ = Write::write_fmt(
                &mut self.buffer,
                format_args!("Content-Length: {}\r\n", body.len()),
            );
        }
        [b"\r\n", body]
            .iter()
            .for_each(|piece| self.buffer.extend_from_slice(piece));
        let failed = |error| unanswered(&self.target.address, &error);
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => Box::pin(connect(&self.target.address))
                .await
                .map_err(failed)?,
        };
        stream
            .write_all(&self.buffer)
            .await
            .and(stream.flush().await)
            .map_err(failed)?;
        self.stream = Some(stream);
        Ok(())
    }

    pub async fn receive(&mut self) -> Result<(), String> {
        self.read_response()
            .await
            .map_err(|error| unanswered(&self.target.address, &error))?;
        if self.response.status == 200 {
            Ok(())
        } else {
            Err(unexpected(&self.response))
        }
    }

    async fn read_response(&mut self) -> io::Result<()> {
        let mut stream = self.stream.take().ok_or(io::ErrorKind::NotConnected)?;
        self.buffer.clear();
        while self.buffer.len() <= MAX_RESPONSE_BYTES {
            self.buffer.reserve(READ_BYTES);
            if stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::other(
                    "it closed the connection, as it does beyond limits.http_max_conns_per_client",
                ));
            }
            if let Status::Complete(stays_open) = parse(&self.buffer, &mut self.response)
                .ok_or_else(|| io::Error::other("the response is not HTTP/1.1"))?
            {
                self.stream = stays_open.then_some(stream);
                return Ok(());
            }
        }
        Err(io::Error::other(format!(
            "the response is longer than {MAX_RESPONSE_BYTES} bytes"
        )))
    }
}

/// Fills `response` once `bytes` hold all of it, and returns whether the connection stays open.
fn parse(bytes: &[u8], response: &mut HttpResponse) -> Option<Status<bool>> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut head = httparse::Response::new(&mut headers);
    let Status::Complete(start) = head.parse(bytes).ok()? else {
        return Some(Status::Partial);
    };
    let header = |name: &str| {
        str::from_utf8(
            head.headers
                .iter()
                .find(|header| header.name.eq_ignore_ascii_case(name))?
                .value,
        )
        .ok()
    };
    (response.status, response.index) = (
        head.code?,
        header("x-consul-index").and_then(|index| index.parse().ok()),
    );
    response.body.clear();
    let mut rest = &bytes[start..];
    match header("content-length") {
        Some(length) if rest.len() < length.parse().ok()? => return Some(Status::Partial),
        Some(_) => response.body.extend_from_slice(rest),
        None if header("transfer-encoding").is_none() => return Some(Status::Complete(false)),
        None if !rest.ends_with(b"\r\n\r\n") => return Some(Status::Partial),
        None => loop {
            let Status::Complete((start, size)) = httparse::parse_chunk_size(rest).ok()? else {
                return Some(Status::Partial);
            };
            let Some((chunk, [_, _, after @ ..])) =
                rest[start..].split_at_checked(size.try_into().ok()?)
            else {
                return Some(Status::Partial);
            };
            if chunk.is_empty() {
                break;
            }
            response.body.extend_from_slice(chunk);
            rest = after;
        },
    }
    Some(Status::Complete(
        head.version == Some(1)
            && header("connection").is_none_or(|value| !value.eq_ignore_ascii_case("close")),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_complete_at_its_last_byte_and_not_before() {
        for (rest, stays_open) in [
            (
                "Content-Length: 5\r\nConnection: close\r\n\r\na\r\n\r\n",
                false,
            ),
            (
                "Transfer-Encoding: chunked\r\n\r\n3\r\na\r\n\r\n2\r\n\r\n\r\n0\r\n\r\n",
                true,
            ),
        ] {
            let (bytes, mut response) = (
                format!("HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\n{rest}").into_bytes(),
                HttpResponse::default(),
            );
            (0..bytes.len()).for_each(|end| {
                assert_eq!(
                    parse(&bytes[..end], &mut response),
                    Some(Status::Partial),
                    "{end}"
                )
            });
            assert_eq!(
                parse(&bytes, &mut response),
                Some(Status::Complete(stays_open))
            );
            assert_eq!(
                (response.status, response.index, &response.body[..]),
                (200, Some(7), &b"a\r\n\r\n"[..])
            );
        }
        assert_eq!(parse(b"SSH-2.0\r\n", &mut HttpResponse::default()), None);
    }
}
