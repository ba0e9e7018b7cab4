//! The address templates of HashiCorp's go-sockaddr: one source, then filters, then what to print.
//!
//! `{{ GetPrivateIP }}`, `{{ GetInterfaceIP "eth0" }}`, `{{ GetAllInterfaces | include "network" "10.0.0.0/8" | attr
//! "address" }}`.

mod bits;
mod rfc;
mod select;

#[cfg(test)]
mod tests;

use super::error::Problem;
use super::host::{Host, HostAddress, is_forwardable, is_private};
use bits::{AddressMath, attribute, attribute_name};
use muster_model::go_regex;
use regex::Regex;
use select::select;
use std::cmp::Ordering;
use std::collections::BTreeSet;

const UNKNOWN: &str = "is a template this version does not know. It knows a source of addresses, filters, and what to print, such as \
     {{ GetAllInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}, but not the rest of Go's templates: with, range, if, \
     variables";

/// Maximum number of pipeline stages in a template.
const STAGES: usize = 16;

/// Expands the templates in `text` for `host`. One that finds no address is empty, as in Consul.
pub(super) fn expand(host: &Host, key: &str, text: &str) -> Result<String, Problem> {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("{{") {
        let Some((template, after)) = after.split_once("}}") else {
            return Err(Problem::value(
                key,
                format!("{text:?}"),
                "must close its template with }}",
            ));
        };
        // A hyphen next to a space inside the braces trims the whitespace outside them.
        let left = template
            .strip_prefix('-')
            .filter(|inner| inner.starts_with(char::is_whitespace));
        let inner = left.unwrap_or(template);
        let right = inner
            .strip_suffix('-')
            .filter(|inner| inner.ends_with(char::is_whitespace));
        out.push_str(if left.is_some() {
            before.trim_end()
        } else {
            before
        });
        let refused =
            |rule: String| Problem::value(key, format!("{{{{ {} }}}}", template.trim()), rule);
        let found = stages(right.unwrap_or(inner))
            .and_then(|stages| evaluate(host, &stages))
            .map_err(refused)?;
        out.push_str(&found);
        rest = if right.is_some() {
            after.trim_start()
        } else {
            after
        };
    }
    out.push_str(rest);
    Ok(out)
}

/// The words of each stage, quotes taken off. As in Go's templates, `"` takes escapes and a backtick does not.
fn stages(template: &str) -> Result<Vec<Vec<String>>, String> {
    let mut stages: Vec<Vec<String>> = Vec::new();
    let mut words: Vec<String> = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    let mut chars = template.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some('"'), '\\') => word.get_or_insert_default().extend(chars.next()),
            (Some(open), c) if c == open => quote = None,
            (Some(_), c) => word.get_or_insert_default().push(c),
            (None, '"' | '`') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, '|') => {
                words.extend(word.take());
                stages.push(std::mem::take(&mut words));
            }
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (None, c) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    stages.push(words);
    match quote {
        Some(open) => Err(format!("must close its quote with {open}")),
        None if stages.len() > STAGES => Err(format!(
            "must have at most {STAGES} parts with | between them"
        )),
        None => Ok(stages),
    }
}

/// What a template prints, empty if it finds nothing.
fn evaluate(host: &Host, stages: &[Vec<String>]) -> Result<String, String> {
    let stages: Vec<Vec<&str>> = stages
        .iter()
        .map(|words| words.iter().map(String::as_str).collect())
        .collect();
    let [source, filters @ ..] = stages.as_slice() else {
        return Err(UNKNOWN.to_owned());
    };
    let all = || host.addresses.iter().cloned();
    // An address is usable from other hosts only if its interface is up and it is forwardable.
    let useful = |address: &HostAddress| address.is_up && is_forwardable(address.ip);
    let private = || {
        by_preference(
            all()
                .filter(useful)
                .filter(|address| is_private(address.ip)),
        )
    };
    let public = || {
        by_preference(
            all()
                .filter(useful)
                .filter(|address| !is_private(address.ip)),
        )
    };
    let (found, one) = match source.as_slice() {
        ["GetPrivateIP"] => (private(), Some(true)),
        ["GetPrivateIPs"] => (private(), Some(false)),
        ["GetPublicIP"] => (public(), Some(true)),
        ["GetPublicIPs"] => (public(), Some(false)),
        ["GetInterfaceIP", name] => (of_interface(host, name)?, Some(true)),
        ["GetInterfaceIPs", name] => (of_interface(host, name)?, Some(false)),
        ["GetAllInterfaces"] => (all().collect(), None),
        ["GetPrivateInterfaces"] => (private(), None),
        ["GetPublicInterfaces"] => (public(), None),
        ["GetDefaultInterfaces"] => (
            all().filter(|address| address.on_default_route).collect(),
            None,
        ),
        _ => return Err(UNKNOWN.to_owned()),
    };
    match (one, filters) {
        (Some(true), []) => printed(&found, &["attr", "address"]),
        (Some(false), []) => printed(&found, &["join", "address", " "]),
        (Some(_), _) => Err(format!(
            "must end after {}: only the sources whose names end in Interfaces can be filtered",
            source[0]
        )),
        (None, [filters @ .., print]) => {
            let found = filters
                .iter()
                .try_fold(found, |found, filter| filtered(found, filter))?;
            printed(&found, print)
        }
        (None, []) => printed(&found, &[]),
    }
}

/// Those of the default route first, then IPv4 before IPv6, then larger networks.
fn by_preference(found: impl Iterator<Item = HostAddress>) -> Vec<HostAddress> {
    let mut found: Vec<HostAddress> = found.collect();
    found.sort_by_key(|address| {
        (
            !address.on_default_route,
            address.ip.is_ipv6(),
            address.prefix,
        )
    });
    found
}

fn of_interface(host: &Host, name: &str) -> Result<Vec<HostAddress>, String> {
    let name = pattern(name)?;
    let mut found: Vec<HostAddress> = host
        .addresses
        .iter()
        .filter(|address| name.is_match(&address.interface))
        .cloned()
        .collect();
    found.sort_by_key(|address| (address.ip.is_ipv6(), address.prefix));
    Ok(found)
}

fn pattern(text: &str) -> Result<Regex, String> {
    go_regex::compile(text, go_regex::DEFAULT_MAX_BYTES)
        .map_err(|_| format!("has the pattern {text:?}, which must be a regular expression"))
}

fn filtered(mut found: Vec<HostAddress>, filter: &[&str]) -> Result<Vec<HostAddress>, String> {
    match filter {
        ["include", by, value] => return select(found, by, value, true),
        ["exclude", by, value] => return select(found, by, value, false),
        ["math", of, value] => {
            let math = AddressMath::parse(of, value)?;
            found.iter_mut().for_each(|address| math.apply(address));
        }
        ["sort", keys] => sort(&mut found, keys)?,
        ["unique", by] => {
            let (by, mut seen) = (attribute_name(by)?, BTreeSet::new());
            found.retain(|address| seen.insert(attribute(address, by)));
        }
        ["limit", count] => {
            let count = count
                .parse()
                .map_err(|_| format!("has the limit {count:?}, which must be a number from 0"))?;
            found.truncate(count);
        }
        ["offset", count] => {
            let count: isize = count
                .parse()
                .map_err(|_| format!("has the offset {count:?}, which must be a whole number"))?;
            let steps = count.unsigned_abs().min(found.len());
            found.drain(
                ..if count < 0 {
                    found.len() - steps
                } else {
                    steps
                },
            );
        }
        ["attr" | "join", ..] => return Err(format!("must have {} at its end", filter[0])),
        _ => return Err(UNKNOWN.to_owned()),
    }
    Ok(found)
}

/// Sorts by comma-separated keys, most significant first. A leading `-` reverses a key.
fn sort(found: &mut [HostAddress], keys: &str) -> Result<(), String> {
    // Sort by the last key first; the sorts are stable.
    for key in keys.rsplit(',').map(str::trim) {
        let (name, falls) = key
            .strip_prefix('-')
            .map_or((key.strip_prefix('+').unwrap_or(key), false), |name| {
                (name, true)
            });
        let order: fn(&HostAddress, &HostAddress) -> Ordering = match name
            .to_ascii_lowercase()
            .as_str()
        {
            "address" => |a, b| a.ip.cmp(&b.ip),
            "default" => |a, b| b.on_default_route.cmp(&a.on_default_route),
            "name" => |a, b| a.interface.cmp(&b.interface),
            // Interfaces have addresses without ports.
            "port" => |_, _| Ordering::Equal,
            "private" => |a, b| is_private(b.ip).cmp(&is_private(a.ip)),
            "size" => |a, b| a.prefix.cmp(&b.prefix),
            "type" => |a, b| a.ip.is_ipv6().cmp(&b.ip.is_ipv6()),
            _ => {
                return Err(format!(
                    "sorts by {name:?}, which is not known; known are address, default, name, port, private, size and type"
                ));
            }
        };
        found.sort_by(|a, b| if falls { order(b, a) } else { order(a, b) });
    }
    Ok(())
}

fn printed(found: &[HostAddress], print: &[&str]) -> Result<String, String> {
    let (name, between, count) = match print {
        ["attr", name] => (attribute_name(name)?, "", 1),
        ["join", name, between] => (attribute_name(name)?, *between, found.len()),
        // Report Go's template keywords, such as `end`, before hinting at a missing argument.
        []
        | [
            "include" | "exclude" | "math" | "sort" | "unique" | "limit" | "offset" | "attr"
            | "join",
            ..,
        ] => {
            return Err(
                "must say at its end what to print: attr \"address\", or join \"address\" \" \""
                    .to_owned(),
            );
        }
        _ => return Err(UNKNOWN.to_owned()),
    };
    let one = |address: &HostAddress| {
        attribute(address, name)
            .ok_or_else(|| format!("asks for {name}, which {} does not have", address.ip))
    };
    Ok(found
        .iter()
        .take(count)
        .map(one)
        .collect::<Result<Vec<_>, _>>()?
        .join(between))
}
