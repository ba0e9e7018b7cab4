//! Runs commands in containers (Docker Engine API, "Exec").

use super::DockerError;
use super::exchange::{Exchange, send};
use muster_runtime::{OutputTail, Runtime};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::path::Path;

/// Applies to JSON responses, not to the command's output.
const MAX_ANSWER_BYTES: usize = 64 * 1024;

/// A command to run in a container.
#[derive(Debug, Clone, Copy)]
pub struct Exec<'a> {
    /// The container's name or ID.
    pub container: &'a str,
    /// The command and its arguments. They are passed as an array, because joining them for a shell would lose their
    /// quoting.
    pub args: &'a [String],
}

#[derive(Deserialize)]
struct CreatedExec {
    #[serde(rename = "Id")]
    id: String,
}

#[derive(Deserialize)]
struct InspectedExec {
    #[serde(rename = "ExitCode")]
    exit_code: Option<i64>,
}

/// Creates, starts and inspects an exec. Returns the exit code.
pub(super) async fn execute<R: Runtime>(
    socket: &Path,
    exec: Exec<'_>,
    output: &mut OutputTail,
) -> Result<i64, DockerError> {
    let container = utf8_percent_encode(exec.container, NON_ALPHANUMERIC);
    let wanted = json!({ "AttachStdin": false, "AttachStdout": true, "AttachStderr": true, "Tty": false, "Cmd": exec.args });
    let path = &format!("/containers/{container}/exec");
    let CreatedExec { id } = ask::<R, _>(Exchange {
        socket,
        step: "create exec",
        path,
        json: Some(wanted.to_string()),
    })
    .await?;
    let id = utf8_percent_encode(&id, NON_ALPHANUMERIC);
    let (path, json) = (
        &format!("/exec/{id}/start"),
        Some(r#"{"Detach":false,"Tty":false}"#.to_owned()),
    );
    let mut streams = Streams::default();
    send::<R>(
        Exchange {
            socket,
            step: "start exec",
            path,
            json,
        },
        &mut |piece| streams.take(piece, output),
    )
    .await?;
    let path = &format!("/exec/{id}/json");
    let InspectedExec { exit_code } = ask::<R, _>(Exchange {
        socket,
        step: "inspect exec",
        path,
        json: None,
    })
    .await?;
    exit_code.ok_or(DockerError::Answer {
        step: "inspect exec",
    })
}

async fn ask<R: Runtime, T: DeserializeOwned>(exchange: Exchange<'_>) -> Result<T, DockerError> {
    let (step, mut body) = (exchange.step, Vec::new());
    let mut keep = |piece: &[u8]| {
        body.extend_from_slice(
            &piece[..piece.len().min(MAX_ANSWER_BYTES.saturating_sub(body.len()))],
        )
    };
    send::<R>(exchange, &mut keep).await?;
    serde_json::from_slice(&body).map_err(|_| DockerError::Answer { step })
}

/// Demultiplexes stdout and stderr. Each frame has a stream number, three zero bytes, a length and the content.
#[derive(Debug, Default)]
struct Streams {
    prefix: Vec<u8>,
    left: usize,
    is_raw: bool,
}

impl Streams {
    fn take(&mut self, mut bytes: &[u8], output: &mut OutputTail) {
        while !bytes.is_empty() {
            if self.is_raw {
                return output.write(bytes);
            }
            if self.left > 0 {
                let (content, rest) = bytes.split_at(self.left.min(bytes.len()));
                output.write(content);
                self.left -= content.len();
                bytes = rest;
                continue;
            }
            let (prefix, rest) = bytes.split_at((8 - self.prefix.len()).min(bytes.len()));
            self.prefix.extend_from_slice(prefix);
            bytes = rest;
            if let [stream, x, y, z, a, b, c, d] = self.prefix[..] {
                // A TTY's output is not framed.
                self.is_raw = stream > 2 || [x, y, z] != [0; 3];
                self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                let prefix = std::mem::take(&mut self.prefix);
                if self.is_raw {
                    output.write(&prefix);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Streams;
    use muster_runtime::OutputTail;

    #[test]
    fn frames_are_taken_apart_however_they_are_cut() {
        let framed = b"\x01\0\0\0\0\0\0\x05hello\x02\0\0\0\0\0\0\x06 world";
        for cut in 1..framed.len() {
            let (mut streams, mut output) = (Streams::default(), OutputTail::new(100));
            framed
                .chunks(cut)
                .for_each(|piece| streams.take(piece, &mut output));
            assert_eq!(output.bytes(), b"hello world", "cut into pieces of {cut}");
        }
        let (mut streams, mut output) = (Streams::default(), OutputTail::new(100));
        streams.take(b"a terminal writes this", &mut output);
        assert_eq!(output.bytes(), b"a terminal writes this");
    }
}
