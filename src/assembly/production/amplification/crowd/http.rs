//! An HTTP client that keeps its connection, and can leave a request waiting on it.

use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

type BufferedStream = BufReader<<Tokio as Runtime>::TcpStream>;

#[derive(Debug, Clone, Default)]
pub(super) struct CrowdRequest {
    /// The method and the target.
    pub(super) line: String,
    pub(super) token: String,
    pub(super) body: String,
    pub(super) accepts_gzip: bool,
    /// Whether the body of a success never ends.
    pub(super) is_endless: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct CrowdResponse {
    pub(super) status: u16,
    /// `X-Consul-Index`.
    pub(super) index: Option<u64>,
    pub(super) body: Vec<u8>,
}

pub(super) struct KeptConnection {
    addr: SocketAddr,
    stream: Option<BufferedStream>,
}

impl KeptConnection {
    pub(super) fn to(addr: SocketAddr) -> KeptConnection {
        KeptConnection { addr, stream: None }
    }

    pub(super) async fn exchange(&mut self, request: &CrowdRequest) -> io::Result<CrowdResponse> {
        self.send(request).await?;
        self.receive(request).await
    }

    pub(super) async fn send(&mut self, request: &CrowdRequest) -> io::Result<()> {
        let encoding = if request.accepts_gzip {
            "gzip"
        } else {
            "identity"
        };
        let text = format!(
            "{} HTTP/1.1\r\nHost: {}\r\nX-Consul-Token: {}\r\nAccept-Encoding: {encoding}\r\nContent-Length: {}\r\n\r\n{}",
            request.line,
            self.addr,
            request.token,
            request.body.len(),
            request.body
        );

        if self.stream.is_none() {
            self.stream = Some(BufReader::new(Tokio::tcp_connect(self.addr).await?));
        }
        // Reading tells whether the agent has closed the connection.
        let stream = self.stream.as_mut().expect("it was just opened");
        _ = stream.write_all(text.as_bytes()).await;
        Ok(())
    }

    /// The agent may close an idle connection while `request` is on its way. So it is repeated once, on a new one.
    pub(super) async fn receive(&mut self, request: &CrowdRequest) -> io::Result<CrowdResponse> {
        match self.read(request).await {
            Err(error) if error.kind() != io::ErrorKind::TimedOut => {
                self.send(request).await?;
                self.read(request).await
            }
            outcome => outcome,
        }
    }

    async fn read(&mut self, request: &CrowdRequest) -> io::Result<CrowdResponse> {
        let mut stream = self.stream.take().ok_or(io::ErrorKind::NotConnected)?;
        let reading = timeout::<Tokio, _>(RESPONSE_TIMEOUT, read_response(&mut stream, request));

        let response = reading.await.map_err(|_| io::ErrorKind::TimedOut)??;
        self.stream = Some(stream);
        Ok(response)
    }
}

async fn read_response(
    stream: &mut BufferedStream,
    request: &CrowdRequest,
) -> io::Result<CrowdResponse> {
    let mut response = CrowdResponse {
        status: read_line(stream).await?[9..12].parse().unwrap(),
        index: None,
        body: Vec::new(),
    };
    let mut is_chunked = false;

    while let Some((name, value)) = read_line(stream).await?.split_once(": ") {
        match name.to_ascii_lowercase().as_str() {
            "x-consul-index" => response.index = value.parse().ok(),
            "content-length" => response.body = vec![0; value.parse().unwrap()],
            "transfer-encoding" => is_chunked = true,
            _ => {}
        }
    }
    if request.line.starts_with("HEAD") || (request.is_endless && response.status == 200) {
        return Ok(response);
    }

    stream.read_exact(&mut response.body).await?;
    while is_chunked {
        let length = usize::from_str_radix(&read_line(stream).await?, 16).unwrap();
        let mut chunk = vec![0; length + "\r\n".len()];
        stream.read_exact(&mut chunk).await?;

        response.body.extend_from_slice(&chunk[..length]);
        is_chunked = length > 0;
    }
    Ok(response)
}

async fn read_line(stream: &mut BufferedStream) -> io::Result<String> {
    let mut line = String::new();
    if stream.read_line(&mut line).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    line.truncate(line.trim_end().len());
    Ok(line)
}
