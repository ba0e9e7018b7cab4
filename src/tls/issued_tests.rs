//! Handshakes with certificates of the built-in CA.

use super::{
    AgentTls, CertificateSubject, EnrollmentTrust, LeafCertificate, PeerAdmission, PublicPoint,
    TlsSetup, generate_key, generate_root,
};
use futures_util::FutureExt;
use muster_config::{TlsFiles, TlsSettings};
use muster_model::BuiltInCa;
use muster_model::{Datacenter, NodeName, NodeRole, TrustBundle};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A new CA, or `previous` after a finished rotation.
fn ca(previous: Option<&BuiltInCa>) -> BuiltInCa {
    let (active, key) = generate_root::<Tokio>(previous.map(|ca| &ca.key)).unwrap();
    let (previous, (trust_domain, rotating_since, revoked)) = (
        previous
            .iter()
            .flat_map(|ca| ca.trust.roots().cloned())
            .collect(),
        Default::default(),
    );
    let trust = Arc::new(TrustBundle {
        trust_domain,
        version: 1,
        active,
        previous,
        rotating_since,
        revoked,
    });
    BuiltInCa {
        datacenter: Datacenter::parse("dc1").unwrap(),
        trust,
        key,
    }
}

#[test]
fn a_root_is_valid_however_far_the_clock_is_set_back() {
    let rotated = ca(Some(&ca(None)));
    let root = &rotated.trust.active;

    for der in [&root.certificate, root.cross_signed.as_ref().unwrap()] {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).unwrap();
        assert_eq!(parsed.validity().not_before.timestamp(), 0);
    }
}

/// An agent that is named after its role. It does not have `verify_server_hostname`.
fn agent(ca: &BuiltInCa, role: NodeRole) -> AgentTls {
    let rpc = TlsFiles {
        verify_incoming: true,
        ..TlsFiles::default()
    };
    let settings = TlsSettings {
        rpc,
        verify_outgoing: true,
        accepts_enrollment: true,
        ..TlsSettings::default()
    };
    let (tls, key) = (
        AgentTls::new(TlsSetup::load::<Tokio>(&settings, true, &|_| unreachable!()).unwrap()),
        generate_key::<Tokio>(),
    );
    let (node, server_name) = (
        NodeName::parse(&role.to_string()).unwrap(),
        "server.dc1.consul".to_owned(),
    );
    let subject = CertificateSubject {
        node,
        role,
        server_name,
        dns_sans: Vec::new(),
        ip_sans: Vec::new(),
    };
    let leaf = LeafCertificate::issue::<Tokio>(
        ca,
        subject,
        &PublicPoint::of(&key).unwrap(),
        Duration::from_secs(600),
    )
    .unwrap();
    tls.set_issued(ca.trust.clone(), Some(&leaf), &key).unwrap();
    tls
}

/// The caller's verdict and the listener's.
fn connect(
    from: &AgentTls,
    to: &AgentTls,
    enrollment: Option<EnrollmentTrust<'_>>,
) -> (Result<(), String>, Option<PeerAdmission>) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let dial = async {
        match enrollment {
            Some(trust) => from
                .enroll(near, IP, &generate_key::<Tokio>(), trust)
                .await
                .map(drop),
            None => from.call(near, IP, "dc1").await.map(drop),
        }
    };
    Tokio::block_on(async {
        tokio::join!(
            dial,
            to.accept_agent(far).map(|accepted| Some(accepted.ok()?.1))
        )
    })
}

#[test]
fn a_client_certificate_passes_for_a_server_in_neither_direction() {
    let ca = ca(None);
    let (server, client) = (agent(&ca, NodeRole::Server), agent(&ca, NodeRole::Client));
    assert_eq!(
        connect(&server, &server, None),
        (Ok(()), Some(PeerAdmission::Everybody))
    );
    assert_eq!(
        connect(&client, &server, None),
        (Ok(()), Some(PeerAdmission::ClientAgents))
    );
    for enrollment in [
        None,
        Some(EnrollmentTrust::Pinned(&ca.trust.active.certificate)),
    ] {
        assert!(
            connect(&client, &client, enrollment)
                .0
                .unwrap_err()
                .contains("certificate of a client agent")
        );
    }
}

#[test]
fn a_pinned_root_accepts_its_successors_and_no_other_ca() {
    let (first, other) = (ca(None), ca(None));
    let (client, pinned) = (
        agent(&first, NodeRole::Client),
        Some(EnrollmentTrust::Pinned(&first.trust.active.certificate)),
    );
    let rotated = agent(
        &(0..4).fold(first.clone(), |old, _| ca(Some(&old))),
        NodeRole::Server,
    );
    assert_eq!(
        connect(&client, &rotated, pinned),
        (Ok(()), Some(PeerAdmission::Enrollment))
    );
    assert_eq!(
        connect(&client, &rotated, None).1,
        None,
        "its own certificate is from a retired root"
    );
    assert!(
        connect(&client, &agent(&other, NodeRole::Server), pinned)
            .0
            .is_err()
    );
}

#[test]
fn a_revoked_peer_is_refused_in_both_directions() {
    let mut ca = ca(None);
    let revoked = agent(&ca, NodeRole::Server);
    let trust = Arc::make_mut(&mut ca.trust);
    (trust.version, trust.revoked) = (2, [("server".to_owned(), 2)].into());
    let readmitted = agent(&ca, NodeRole::Server);
    assert_eq!(
        connect(&revoked, &readmitted, None).1,
        Some(PeerAdmission::Revoked)
    );
    assert!(
        connect(&readmitted, &revoked, None)
            .0
            .unwrap_err()
            .contains("is revoked")
    );
    assert_eq!(
        connect(&readmitted, &readmitted, None),
        (Ok(()), Some(PeerAdmission::Everybody))
    );
}
