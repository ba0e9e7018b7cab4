//! Parses a service definition with its checks.

use super::check::{self, CheckDefaults};
use super::error::DefinitionError;
use super::field_names;
use super::fields::{Dialect, Fields};
use super::meta::{self, MetaOwner};
use super::probe::CheckPosition;
use super::stored_fields::{service_fields, service_port};
use super::value::DefinitionValue;
use muster_model::{
    CatalogFields, CheckDefinition, Mesh, Probe, ServiceAddress, ServiceDefinition, ServiceSpec,
    TagAuthority, Weights,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// Wildcard addresses, at which a service cannot be reached.
const NOWHERE: [&str; 3] = ["0.0.0.0", "::", "[::]"];

/// What the checks of one request may take in memory, and what each takes besides its texts.
const MAX_CHECKS_BYTES: usize = 2 << 20;
const BYTES_PER_CHECK: usize = 512;

pub(super) fn read(
    value: &DefinitionValue,
    dialect: Dialect,
) -> Result<ServiceDefinition, DefinitionError> {
    let fields = Fields::open(value, &field_names::SERVICE, dialect, String::new())?;
    super::refuse_enterprise(&fields)?;
    let spec = spec(&fields)?;
    let checks = checks(&fields, &spec)?;
    let token = fields.text("Token")?;
    Ok(ServiceDefinition {
        spec,
        checks,
        token: if dialect == Dialect::File {
            token
        } else {
            String::new()
        },
    })
}

/// Whether `Ports` is non-empty.
pub(super) fn names_ports(value: &DefinitionValue) -> bool {
    let fields = Fields::open(value, &field_names::SERVICE, Dialect::Http, String::new());
    fields.is_ok_and(|fields| fields.given("Ports").is_some_and(|ports| !ports.is_blank()))
}

/// Reads the service without its checks. Errors follow Consul's order.
fn spec(fields: &Fields<'_>) -> Result<ServiceSpec, DefinitionError> {
    let (id, name) = (fields.text("ID")?, fields.text("Name")?);
    let mut spec = ServiceSpec {
        id: if id.is_empty() { name.clone() } else { id },
        tags: fields.texts("Tags")?,
        address: fields.text("Address")?,
        port: service_port(fields)?,
        socket_path: fields.text("SocketPath")?,
        tagged_addresses: tagged_addresses(fields)?,
        meta: fields.text_map("Meta")?,
        weights: weights(fields)?,
        tag_authority: if fields.switch("EnableTagOverride")? == Some(true) {
            TagAuthority::Catalog
        } else {
            TagAuthority::Agent
        },
        mesh: mesh(fields)?,
        optional: CatalogFields::default(),
        name,
    };
    if spec.name.is_empty() {
        return Err(fields.broken("Name", "Missing service name"));
    }
    if NOWHERE.contains(&spec.address.as_str()) {
        return Err(fields.broken("Address", "Invalid service address"));
    }
    if let Some(rule) = spec.weights.broken_rule() {
        return Err(fields.broken("Weights", format!("Invalid Weights: {rule}")));
    }
    if let Some(rule) = meta::broken_rules(MetaOwner::Service, &spec.meta).first() {
        return Err(fields.broken("Meta", format!("Invalid Service Meta: {rule}")));
    }
    spec.optional = service_fields(fields)?;
    add_address_by_family(&mut spec);
    Ok(spec)
}

fn tagged_addresses(
    fields: &Fields<'_>,
) -> Result<BTreeMap<String, ServiceAddress>, DefinitionError> {
    let path = fields.path_of("TaggedAddresses");
    let mut tagged = BTreeMap::new();
    for (tag, value) in fields.pairs("TaggedAddresses")? {
        let address = Fields::open(
            value,
            &field_names::ADDRESS,
            fields.dialect,
            format!("{path}.{tag}"),
        )?;
        tagged.insert(
            tag.clone(),
            ServiceAddress {
                address: address.text("Address")?,
                port: address.int("Port")?.unwrap_or(0),
            },
        );
    }
    Ok(tagged)
}

/// In a request a weight that is left out of `Weights` is zero, in a file it is one.
fn weights(fields: &Fields<'_>) -> Result<Weights, DefinitionError> {
    let Some(value) = fields.given("Weights") else {
        return Ok(Weights::default());
    };
    let given = Fields::open(
        value,
        &field_names::WEIGHTS,
        fields.dialect,
        fields.path_of("Weights"),
    )?;
    let left_out = match fields.dialect {
        Dialect::Http => 0,
        Dialect::File => 1,
    };
    Ok(Weights {
        passing: given.int("Passing")?.unwrap_or(left_out),
        warning: given.int("Warning")?.unwrap_or(left_out),
    })
}

fn mesh(fields: &Fields<'_>) -> Result<Option<Box<Mesh>>, DefinitionError> {
    let kind = fields.text("Kind")?;
    let proxy = match fields.given("Proxy") {
        None => String::new(),
        Some(DefinitionValue::Object(_)) => {
            // With sorted keys, as it comes back from the disk: otherwise it would count as changed after a restart.
            serde_json::to_value(fields.given("Proxy"))
                .expect("a value without a schema has text for keys")
                .to_string()
        }
        Some(other) => {
            return Err(DefinitionError::unreadable(
                fields.path_of("Proxy"),
                format!("Proxy must be an object, not {}", other.kind()),
            ));
        }
    };
    let mut native = false;
    if let Some(value) = fields.given("Connect") {
        let connect = Fields::open(
            value,
            &field_names::CONNECT,
            fields.dialect,
            fields.path_of("Connect"),
        )?;
        native = connect.switch("Native")? == Some(true);
        if connect.given("SidecarService").is_some() {
            let text = "a sidecar proxy belongs to a service mesh, which this agent does not have: register the service without it";
            return Err(connect.broken("SidecarService", text));
        }
    }
    let mesh = Mesh {
        kind,
        proxy,
        native,
    };
    Ok(if mesh == Mesh::default() {
        None
    } else {
        Some(Box::new(mesh))
    })
}

/// As Consul's agent does when it registers a service whose address is a literal one.
fn add_address_by_family(spec: &mut ServiceSpec) {
    let tags = match spec.address.parse() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return,
    };
    for tag in tags {
        let own = ServiceAddress {
            address: spec.address.clone(),
            port: spec.port,
        };
        spec.tagged_addresses.entry(tag.to_owned()).or_insert(own);
    }
}

/// Whether all its fields have their zero value, as when a program serializes an unset struct.
fn is_empty_check(check: &DefinitionValue) -> bool {
    let is_zero = |value: &DefinitionValue| {
        value.is_blank()
            || matches!(value, DefinitionValue::Text(text) if text == "0s" || text == "0")
    };
    match check {
        DefinitionValue::Object(fields) => fields.iter().all(|(_, value)| is_zero(value)),
        other => other.is_blank(),
    }
}

/// The checks of `Check` and `Checks`, numbered in this order where they have no id of their own.
fn checks(
    fields: &Fields<'_>,
    spec: &ServiceSpec,
) -> Result<Vec<CheckDefinition>, DefinitionError> {
    refuse_too_many_checks(fields, spec)?;

    let mut given = Vec::new();
    match fields.given("Check") {
        Some(DefinitionValue::List(_)) if fields.dialect == Dialect::File => {
            given.extend(fields.objects("Check")?)
        }
        Some(one) if !is_empty_check(one) => given.push((one, fields.path_of("Check"))),
        Some(_) | None => {}
    }
    given.extend(fields.objects("Checks")?);
    let count = given.len();
    let mut checks: Vec<CheckDefinition> = Vec::with_capacity(count);
    let mut ids = BTreeSet::new();
    for (at, (value, path)) in given.into_iter().enumerate() {
        let fields = Fields::open(
            value,
            check::shape_in_service(fields.dialect),
            fields.dialect,
            path,
        )?;
        let number = if count > 1 {
            format!(":{}", at + 1)
        } else {
            String::new()
        };
        let mut check = one_check(&fields, spec, number)?;
        if ids.contains(&check.id) {
            if matches!(check.probe, Probe::Ttl { .. }) {
                // A TTL check is updated by its ID, so the later duplicate wins.
                checks.retain(|earlier| earlier.id != check.id);
            } else {
                // Otherwise keep both, so that a failing one is not hidden by the other.
                check.id = format!("{}:{}", check.id, at + 1);
            }
        }
        ids.insert(check.id.clone());
        checks.push(check);
    }
    Ok(checks)
}

/// Each check gets copies of its service's ID and name, before the request's token is looked at.
fn refuse_too_many_checks(fields: &Fields<'_>, spec: &ServiceSpec) -> Result<(), DefinitionError> {
    let Some(DefinitionValue::List(checks)) = fields.given("Checks") else {
        return Ok(());
    };

    let max = MAX_CHECKS_BYTES / (BYTES_PER_CHECK + spec.id.len() + spec.name.len());
    if fields.dialect == Dialect::Http && checks.len() > max {
        let rule = format!(
            "Too many checks: {} are given, and one request may have {max} with an ID and a name of this length",
            checks.len()
        );
        return Err(fields.broken("Checks", rule));
    }
    Ok(())
}

fn one_check(
    fields: &Fields<'_>,
    spec: &ServiceSpec,
    number: String,
) -> Result<CheckDefinition, DefinitionError> {
    let unless_empty =
        |given: String, default: String| if given.is_empty() { default } else { given };
    let defaults = CheckDefaults {
        id: unless_empty(
            fields.text("CheckID")?,
            format!("service:{}{number}", spec.id),
        ),
        name: unless_empty(
            fields.text("Name")?,
            format!("Service '{}' check", spec.name),
        ),
        service_id: spec.id.clone(),
        position: CheckPosition::Whole,
        interval: Duration::ZERO,
        timeout: None,
    };
    let check = check::read(fields, defaults, None).map_err(check::as_invalid_check)?;
    let initial = check::status(
        fields,
        "Status for checks must 'passing', 'warning', 'critical'",
    )?;
    Ok(CheckDefinition { initial, ..check })
}
