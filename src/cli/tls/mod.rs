//! `tls`: creates a CA and agent certificates.

mod ca;
mod certificate;
mod files;
mod keys;
mod pem;

#[cfg(test)]
mod tests;

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::report::{CommandResult, Report};
use ca::{Ca, CaCertificate, NewCa};
use certificate::{CertificateHolder, NewCertificate};
use files::{UnplacedFiles, names, taken};
use muster_model::{Timestamp, is_dns_label};
use muster_runtime::{Runtime, os_text, tokio::Tokio};
use rustls::pki_types::DnsName;
use std::io;
use std::net::IpAddr;
use std::path::Path;

pub(super) const CA_FLAGS: &[FlagSpec] = &[
    value(
        "additional-name-constraint",
        "domain",
        "Additional domain for -name-constraint. May be repeated.",
    ),
    value(
        "cluster-id",
        "id",
        "Cluster ID for the certificate's URI, spiffe://ID.DOMAIN.",
    ),
    value("common-name", "string", "Common name of the CA.")
        .or("Consul Agent CA and the serial number"),
    value("days", "n", "Validity of the CA, in days.").or("1825"),
    value("domain", "name", "Domain of the cluster.").or("consul"),
    switch(
        "name-constraint",
        "Restrict the CA to names in -domain and localhost.",
    ),
];

pub(super) const CERTIFICATE_FLAGS: &[FlagSpec] = &[
    value(
        "additional-dnsname",
        "name",
        "Additional DNS name, such as *.example.com. May be repeated.",
    ),
    value(
        "additional-ipaddress",
        "ip",
        "Additional IP address. May be repeated.",
    ),
    value("ca", "file", "CA certificate.").or("DOMAIN-agent-ca.pem"),
    switch("cli", "Create a certificate for the command line."),
    switch("client", "Create a certificate for a client agent."),
    value("days", "n", "Validity of the certificate, in days.").or("365"),
    value("dc", "name", "Datacenter of the agent.").or("dc1"),
    value("domain", "name", "Domain of the cluster.").or("consul"),
    value("key", "file", "Private key of the CA.").or("DOMAIN-agent-ca-key.pem"),
    value(
        "node",
        "name",
        "Node name of the server, added to the certificate as a DNS name.",
    ),
    switch(
        "server",
        "Create a server certificate. Anyone with its key can act as a server.",
    ),
];

const SERVER_WARNING: &str = "==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.
";

/// The maximum validity that a certificate's dates can express (RFC 5280 section 4.1.2.5), rounded down.
const MAX_DAYS: u64 = 1_000_000;

pub(super) fn create_ca(call: &Invocation<'_>) -> CommandResult {
    ca_in(Path::new("."), &call.args, Tokio::wall())
}

pub(super) fn create_certificate(call: &Invocation<'_>) -> CommandResult {
    certificate_in(Path::new("."), &call.args, Tokio::wall())
}

fn ca_in(dir: &Path, args: &Args, now: Timestamp) -> CommandResult {
    args.no_words()?;
    let domain = domain(args)?;
    let additional = domains(args, "additional-name-constraint", ".")?;
    let permitted = match (args.is_on("name-constraint"), additional.is_empty()) {
        (true, _) => [additional, vec![domain.to_owned(), "localhost".to_owned()]].concat(),
        (false, true) => Vec::new(),
        (false, false) => {
            return Err("-additional-name-constraint requires -name-constraint".to_owned());
        }
    };
    let common_name = given(args, "common-name").map(str::to_owned);
    let uri = given(args, "cluster-id")
        .map(|id| label("cluster-id", id).map(|id| format!("spiffe://{id}.{domain}")))
        .transpose()?;
    let new = NewCa {
        common_name,
        uri,
        permitted,
        days: days(args, 1825)?,
    };
    let stem = format!("{domain}-agent-ca");
    let exists = || {
        format!(
            "{} already exists.",
            taken(dir, &stem).unwrap_or_else(|| format!("{stem}.pem"))
        )
    };
    if taken(dir, &stem).is_some() {
        return Err(exists());
    }
    let made = new.make(now, serial())?;
    let placed = UnplacedFiles::write(dir, &made).and_then(|files| files.place(&stem));
    if !placed.map_err(|error| unwritten(dir, &error))? {
        return Err(exists());
    }
    Ok(Report::text(saved(&stem)))
}

fn certificate_in(dir: &Path, args: &Args, now: Timestamp) -> CommandResult {
    args.no_words()?;
    if let Some(flag) = ["ca", "key"]
        .into_iter()
        .find(|flag| args.value(flag) == Some(""))
    {
        return Err(format!(
            "Please provide the {flag}: -{flag} names a file, and must not be empty"
        ));
    }
    let holders = [
        CertificateHolder::Server,
        CertificateHolder::Client,
        CertificateHolder::Cli,
    ];
    let asked: Vec<CertificateHolder> = holders
        .into_iter()
        .filter(|holder| args.is_on(holder.as_str()))
        .collect();
    let [holder] = asked[..] else {
        return Err("Please provide either -server, -client, or -cli".to_owned());
    };
    let node = given(args, "node")
        .map(|node| label("node", node))
        .transpose()?
        .map(str::to_owned);
    if node.is_some() && holder != CertificateHolder::Server {
        return Err("-node requires -server".to_owned());
    }
    let domain = domain(args)?;
    let datacenter = label("dc", given(args, "dc").unwrap_or("dc1"))?;
    let new = NewCertificate {
        holder,
        datacenter: datacenter.to_owned(),
        domain: domain.to_owned(),
        node,
        dns_names: domains(args, "additional-dnsname", "*.")?,
        addresses: addresses(args)?,
        days: days(args, 365)?,
    };
    let [certificate, key] = names(&format!("{domain}-agent-ca"));
    let (certificate, key) = (
        given(args, "ca").unwrap_or(&certificate),
        given(args, "key").unwrap_or(&key),
    );
    let ca = ca(dir, certificate, key, now)?;
    let made = new.make(&ca, now, serial())?;
    let files = UnplacedFiles::write(dir, &made).map_err(|error| unwritten(dir, &error))?;
    let warning = if holder == CertificateHolder::Server {
        SERVER_WARNING
    } else {
        ""
    };
    let mut number = 0;
    loop {
        let stem = format!("{datacenter}-{}-{domain}-{number}", holder.as_str());
        if taken(dir, &stem).is_none()
            && files.place(&stem).map_err(|error| unwritten(dir, &error))?
        {
            return Ok(Report::text(format!(
                "{warning}==> Using {certificate} and {key}\n{}",
                saved(&stem)
            )));
        }
        number += 1;
    }
}

/// Loads a CA from its certificate and key files.
fn ca(dir: &Path, certificate: &str, key: &str, now: Timestamp) -> Result<Ca, String> {
    let read = |what: &str, name: &str| {
        std::fs::read(dir.join(name))
            .map_err(|error| format!("Error reading {what}: open {name}: {}", os_text(&error)))
    };
    let found = CaCertificate::read(read("CA", certificate)?, now);
    let found = found.map_err(|error| format!("Error reading CA: {certificate} {error}"))?;
    found
        .with_key(read("CA key", key)?)
        .map_err(|error| format!("Error reading CA key: {key} {error}"))
}

fn unwritten(dir: &Path, error: &io::Error) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    format!(
        "Error writing files in {}: {}",
        dir.display(),
        os_text(error)
    )
}

fn saved(stem: &str) -> String {
    names(stem)
        .map(|name| format!("==> Saved {name}\n"))
        .concat()
}

/// A random serial number, positive and short enough for every parser.
fn serial() -> u128 {
    (u128::from(Tokio::random()) << 64 | u128::from(Tokio::random())) >> 1
}

/// A flag's value, unless it is empty.
fn given<'a>(args: &'a Args, flag: &str) -> Option<&'a str> {
    args.value(flag).filter(|text| !text.is_empty())
}

fn invalid(flag: &str, text: &str, rule: &str) -> String {
    format!("invalid value {text:?} for flag -{flag}: must be {rule}")
}

fn days(args: &Args, default: u32) -> Result<u32, String> {
    match args.number("days")? {
        None => Ok(default),
        Some(days @ 1..=MAX_DAYS) => Ok(days as u32),
        Some(days) => Err(invalid(
            "days",
            &days.to_string(),
            &format!("1 to {MAX_DAYS}"),
        )),
    }
}

fn label<'a>(flag: &str, text: &'a str) -> Result<&'a str, String> {
    let fits = is_dns_label(text) && !text.starts_with('-') && !text.ends_with('-');
    fits.then_some(text).ok_or_else(|| {
        invalid(
            flag,
            text,
            "1 to 63 letters, digits, - and _, with no - at either end",
        )
    })
}

fn domain(args: &Args) -> Result<&str, String> {
    let text = given(args, "domain").unwrap_or("consul");
    // As in the configuration, a trailing dot is ignored.
    is_domain(text.trim_end_matches('.'))
        .ok_or_else(|| invalid("domain", text, "a domain name such as consul"))
}

/// All values of `flag`: domain names, which may begin with `mark`.
fn domains(args: &Args, flag: &str, mark: &str) -> Result<Vec<String>, String> {
    let read = |text: &str| {
        let name = is_domain(text.strip_prefix(mark).unwrap_or(text));
        name.map(|_| text.to_owned()).ok_or_else(|| {
            invalid(
                flag,
                text,
                &format!("a domain name such as example.com or {mark}example.com"),
            )
        })
    };
    args.values(flag)
        .filter(|text| !text.is_empty())
        .map(read)
        .collect()
}

fn is_domain(text: &str) -> Option<&str> {
    (DnsName::try_from(text).is_ok() && !text.ends_with('.')).then_some(text)
}

fn addresses(args: &Args) -> Result<Vec<IpAddr>, String> {
    let flag = "additional-ipaddress";
    let read = |text: &str| {
        text.parse()
            .map_err(|_| invalid(flag, text, "an IP address such as 10.0.0.1 or fd00::1"))
    };
    args.values(flag)
        .filter(|text| !text.is_empty())
        .map(read)
        .collect()
}
