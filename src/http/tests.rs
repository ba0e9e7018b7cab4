use super::{FetchError, HttpConnection};
use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use muster_runtime::tokio::Tokio;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

fn request() -> Request<Full<Bytes>> {
    let request = Request::get("/x").header("host", "peer");
    request.body(Full::default()).unwrap()
}

async fn connected() -> (HttpConnection, DuplexStream) {
    let (ours, theirs) = duplex(1024);
    (HttpConnection::open::<Tokio>(ours).await.unwrap(), theirs)
}

/// Reads the head of one request, and writes `response`.
async fn respond(peer: &mut DuplexStream, response: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(peer.read_u8().await.unwrap());
    }

    peer.write_all(response.as_bytes()).await.unwrap();
    String::from_utf8(head).unwrap()
}

/// The result of a request whose peer writes `response` and hangs up.
async fn fetched(response: &str, max_bytes: usize) -> Result<Bytes, FetchError> {
    let (mut connection, mut peer) = connected().await;
    let serve = async move { respond(&mut peer, response).await };

    let (result, _) = tokio::join!(biased; connection.fetch(request(), max_bytes), serve);
    result.map(|response| response.into_body())
}

#[tokio::test]
async fn a_connection_carries_one_request_after_another() {
    let (mut connection, mut peer) = connected().await;

    for body in ["a", "b"] {
        connection.ready().await.unwrap();
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{body}");
        let (result, head) =
            tokio::join!(biased; connection.fetch(request(), 1), respond(&mut peer, &response));

        assert_eq!(head, "GET /x HTTP/1.1\r\nhost: peer\r\n\r\n");
        assert_eq!(result.unwrap().into_body(), body);
    }
}

#[tokio::test]
async fn a_body_may_reach_the_limit_and_not_exceed_it() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n2\r\ncd\r\n0\r\nTrailer: x\r\n\r\n";

    assert_eq!(fetched(chunked, 4).await.unwrap(), "abcd");
    assert!(matches!(
        fetched(chunked, 3).await,
        Err(FetchError::TooLong(3))
    ));
}

#[tokio::test]
async fn a_response_that_breaks_off_is_an_error() {
    for response in ["", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"] {
        let error = io::Error::from(fetched(response, 100).await.unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{response:?}");
    }
}

#[tokio::test]
async fn a_request_learns_why_the_connection_ended_before_it() {
    let (mut connection, mut peer) = connected().await;
    peer.write_all(b"SSH-2.0\r\n").await.unwrap();
    assert_eq!(peer.read(&mut [0]).await.unwrap(), 0);

    let error = connection.send(request()).await.unwrap_err();
    assert!(error.to_string().contains("unexpected message"), "{error}");
}

#[tokio::test]
async fn dropping_a_streamed_response_closes_the_connection() {
    let (mut connection, mut peer) = connected().await;
    let endless = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n";
    let (response, _) =
        tokio::join!(biased; connection.send(request()), respond(&mut peer, endless));

    let mut body = response.unwrap().into_body();
    assert_eq!(body.chunk().await.unwrap().unwrap(), "a");
    drop((connection, body));

    assert_eq!(peer.read(&mut [0]).await.unwrap(), 0);
}
