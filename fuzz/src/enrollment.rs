//! What a server reads from a peer that is not authenticated yet: its certificate, its request and its join token.

use muster_agent::wire::enrollment::{CertificateRequest, EnrollmentRequest};
use muster_api::identity::IdentityOperation;
use muster_config::check_sans;
use muster_model::{JoinToken, NodeName, NodeRole};
use muster_tls::{CertificateSubject, IssuedPeer, PublicPoint};

/// Reads `input` as each of them.
pub fn run(input: &[u8]) {
    drop((
        IssuedPeer::of(input),
        PublicPoint::in_certificate(input),
        IdentityOperation::create_join_token(input),
    ));
    if let Ok(token) = JoinToken::parse(&String::from_utf8_lossy(input)) {
        assert_eq!(JoinToken::parse(token.text().reveal()), Ok(token));
    }
    let Ok(request) = EnrollmentRequest::decode(input) else {
        return;
    };
    assert_eq!(
        EnrollmentRequest::decode(&request.encode()).as_ref(),
        Ok(&request)
    );
    if let EnrollmentRequest::Certificate(request) = request
        && check_sans(
            &request.subject.dns_sans,
            &request.subject.ip_sans,
            "server.dc1.consul",
        )
        .is_ok()
    {
        assert!(
            request
                .subject
                .dns_sans
                .iter()
                .all(|name| name.is_ascii() && !name.eq_ignore_ascii_case("server.dc1.consul"))
        );
    }
}

/// A join token, a request with it, and a body that creates one.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let token = JoinToken {
        pin: [1; 32],
        secret: [2; 16],
        port: 8300,
    }
    .text();
    let subject = CertificateSubject {
        node: NodeName::parse("n1").expect("a valid name"),
        role: NodeRole::Client,
        server_name: "server.dc1.consul".to_owned(),
        dns_sans: vec!["Serves.dc1.consul".to_owned(), "*.example.com".to_owned()],
        ip_sans: vec![[192, 0, 2, 1].into()],
    };
    let request = CertificateRequest {
        subject,
        join_token: Some(token.clone()),
        intro_token: None,
        acl_token: None,
    };
    let request = EnrollmentRequest::Certificate(Box::new(request)).encode();
    vec![
        ("token", token.reveal().into()),
        ("request", request.to_vec()),
        ("body", br#"{"Role":"server","TTL":"5m"}"#.to_vec()),
    ]
}
