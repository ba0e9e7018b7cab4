//! `kv restore`: brings the keys of one prefix back.
//!
//! Every write is a compare-and-set on what the difference has shown. So a key that is changed or locked meanwhile is
//! left alone, and a second run writes only what the first has not.

use super::{KvPair, STANDARD, pairs, path, took_effect, visible_pairs};
use crate::args::{FlagSpec, switch, value};
use crate::backup::{recover_from, target, warnings};
use crate::call::Invocation;
use crate::client::{Client, QueryParams, unexpected};
use crate::report::{CommandResult, Report};
use crate::snapshot;
use base64::Engine;
use muster_model::typed_key;
use muster_model::{Key, duration, visible};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::backup::RecoveryTarget;
use muster_state::kv::Entry;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

/// How far the leader's clock may be ahead of this host's before its times are taken for a typing error.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(5);

pub(crate) const FLAGS: &[FlagSpec] = &[
    value(
        "from",
        "path",
        "A snapshot file or a backup directory. Without it, -time or -index selects a state in the history of keys.",
    ),
    switch("prune", "Also delete the keys that did not exist then."),
    switch("dry-run", "Show the difference, and write nothing."),
    switch("yes", "Write without asking."),
];

/// Within the limits of a transaction in every release.
const MAX_TXN_OPS: usize = 64;
const MAX_TXN_BYTES: usize = 256 << 10;

/// A key as it was.
#[derive(Debug, Clone, PartialEq, Eq)]
struct EarlierKey {
    value: Vec<u8>,
    flags: u64,
    ttl: Option<Duration>,
    was_locked: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum KeyRemedy {
    /// Write it if its modify index is still this one; 0 if it is missing.
    Write(EarlierKey, u64),
    Delete(u64),
    /// Leave it alone, for this reason.
    Keep(&'static str),
}

type EarlierKeys = BTreeMap<String, EarlierKey>;

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let prefix = typed_key(call.args.only_word("PREFIX")?);
    let client = call.client()?;
    let dc = || QueryParams::default().with_some("dc", call.args.value("datacenter"));

    let mut report = Report::default();
    let then = earlier_keys(call, &client, prefix, &mut report)?;
    if then.is_empty() {
        report.err += &nothing_found(call);
    }

    let query = dc().with("recurse", "true").with("with-ttl", "true");
    let now = pairs(&client, prefix, query)
        .map_err(|error| format!("Error reading the keys: {error}"))?;

    let remedies = compare(then, now, call.args.is_on("prune"))?;
    let mut text = difference(&remedies);
    let changes = Vec::from_iter(
        remedies
            .iter()
            .filter(|it| !matches!(it.1, KeyRemedy::Keep(_))),
    );

    if changes.is_empty() {
        text += "Nothing to restore.\n";
    } else if call.args.is_on("dry-run") {
        let _ = writeln!(
            text,
            "{} keys would change. Nothing was written.",
            changes.len()
        );
    } else if is_confirmed(call, &mut text, changes.len()) {
        let mut writer = KeyWriter {
            client: &client,
            dc: call.args.value("datacenter"),
            written: 0,
            conflicts: Vec::new(),
        };
        let outcome = writer.write_all(&changes);

        let _ = writeln!(
            text,
            "Restored {} of {} keys.",
            writer.written,
            changes.len()
        );
        for key in &writer.conflicts {
            let _ = writeln!(
                report.err,
                "Error! {} was modified meanwhile, and is left alone",
                visible(key)
            );
        }
        if let Err(error) = outcome {
            let _ = writeln!(report.err, "Error! {error}");
        }
        if writer.written < changes.len() {
            report.err += "Run the command again for the rest.\n";
            report.code = 1;
        }
    } else {
        report.err +=
            "Nothing was written. To restore these keys, run the command again with -yes.\n";
        report.code = 1;
    }

    report.out = text.into_bytes();
    Ok(report)
}

/// The warning for an earlier state without any key of the prefix.
fn nothing_found(call: &Invocation<'_>) -> String {
    let is_given = |flag| call.args.value(flag).is_some();
    let advice = match call.args.value("from") {
        Some(dir) if Path::new(dir).is_dir() && !is_given("time") && !is_given("index") => {
            "That is the backup's newest state. To undo a delete, give a -time or -index before it, as 'muster timeline' shows them"
        }
        Some(_) => "Check the prefix, or choose an earlier state",
        None => "Check the prefix and the token, or choose an earlier state",
    };
    format!("Warning: no key with this prefix was found in that state. {advice}.\n")
}

/// On a terminal this shows `text`, and leaves it empty.
fn is_confirmed(call: &Invocation<'_>, text: &mut String, count: usize) -> bool {
    if call.args.is_on("yes") {
        return true;
    }
    call.env.stdin_is_terminal()
        && call
            .env
            .confirm(&format!("{}Change {count} keys?", std::mem::take(text)))
}

fn earlier_keys(
    call: &Invocation<'_>,
    client: &Client<'_>,
    prefix: &str,
    report: &mut Report,
) -> Result<EarlierKeys, String> {
    let given = |flags: &[&'static str]| {
        flags
            .iter()
            .copied()
            .find(|it| call.args.value(it).is_some())
    };

    match call.args.value("from") {
        Some(dir) if Path::new(dir).is_dir() => {
            let recovered = recover_from(dir, &call.args)?;
            report.err += &warnings(&recovered);
            let start = Key::new(prefix.as_bytes());
            of_entries(recovered.state.kv().below(&start).map(|it| &**it))
        }
        Some(file) => {
            if let Some(flag) = given(&["time", "index", "cluster"]) {
                return Err(format!(
                    "Error! -{flag} needs a backup directory, and {file} is none"
                ));
            }
            let (_, rows) = snapshot::load(file)?;
            let entries = rows.entries.iter().map(|it| &**it);
            of_entries(entries.filter(|entry| entry.key.starts_with(prefix.as_bytes())))
        }
        None => {
            if given(&["cluster"]).is_some() {
                return Err("Error! -cluster needs a backup directory in -from".to_owned());
            }
            of_history(call, client, prefix, target(&call.args)?, report)
        }
    }
}

fn of_entries<'a>(entries: impl Iterator<Item = &'a Entry>) -> Result<EarlierKeys, String> {
    let earlier = |entry: &Entry| {
        let key = str::from_utf8(&entry.key)
            .map_err(|_| not_text(&String::from_utf8_lossy(&entry.key)))?;
        let earlier = EarlierKey {
            value: entry.value.to_vec(),
            flags: entry.flags,
            ttl: entry.ttl(),
            was_locked: entry.session().is_some(),
        };
        Ok((key.to_owned(), earlier))
    };
    entries.map(earlier).collect()
}

fn not_text(key: &str) -> String {
    format!(
        "Error! The key {key:?} is not UTF-8, so it cannot be compared: restore the prefixes around it"
    )
}

fn of_history(
    call: &Invocation<'_>,
    client: &Client<'_>,
    prefix: &str,
    target: RecoveryTarget,
    report: &mut Report,
) -> Result<EarlierKeys, String> {
    let at = match target {
        RecoveryTarget::Index(index) => index.to_string(),
        RecoveryTarget::Time(time) if time.since(Tokio::wall()) > MAX_CLOCK_SKEW => {
            return Err(format!("Error! -time {} is in the future", time.rfc3339()));
        }
        RecoveryTarget::Time(time) => time.rfc3339(),
        RecoveryTarget::Latest => {
            return Err(
                "Error! Give -from, -time, or -index with an index that 'kv history' shows"
                    .to_owned(),
            );
        }
    };
    let query = QueryParams::default()
        .with_some("dc", call.args.value("datacenter"))
        .with("recurse", "true")
        .with("at", at);
    let (found, is_filtered) = visible_pairs(client, prefix, query).map_err(|error| {
        format!("Error reading the keys at {target}: {error}. For an older state, use -from")
    })?;
    if is_filtered {
        report.err += "Error! ACLs hide some keys of this prefix, and those are not restored. Use a token that may write all of them.\n";
        report.code = 1;
    }

    let earlier = |pair: KvPair| {
        if pair.key.contains(char::REPLACEMENT_CHARACTER) {
            return Err(not_text(&pair.key));
        }
        let earlier = EarlierKey {
            value: pair.value()?,
            flags: pair.flags,
            ttl: pair.ttl(),
            was_locked: pair.is_locked(),
        };
        Ok((pair.key, earlier))
    };
    found.into_iter().map(earlier).collect()
}

/// What to do about each key that differs.
fn compare(
    mut then: EarlierKeys,
    now: Vec<KvPair>,
    prunes: bool,
) -> Result<BTreeMap<String, KeyRemedy>, String> {
    // Its value describes a holder that may be long gone.
    const WAS_LOCKED: KeyRemedy = KeyRemedy::Keep("it was a held lock then");
    let mut remedies = BTreeMap::new();

    for pair in now {
        let remedy = match then.remove(&pair.key) {
            Some(earlier)
                if earlier.value == pair.value()?
                    && earlier.flags == pair.flags
                    && earlier.ttl == pair.ttl() =>
            {
                continue;
            }
            _ if pair.is_locked() => KeyRemedy::Keep("it is a held lock"),
            Some(earlier) if earlier.was_locked => WAS_LOCKED,
            Some(earlier) => KeyRemedy::Write(earlier, pair.modify_index),
            // JSON has replaced its bytes, so a delete would name another key.
            None if pair.key.contains(char::REPLACEMENT_CHARACTER) => {
                KeyRemedy::Keep("it is new, and its name is not UTF-8")
            }
            None if prunes => KeyRemedy::Delete(pair.modify_index),
            None => KeyRemedy::Keep("it is new; -prune deletes it"),
        };
        remedies.insert(pair.key, remedy);
    }

    for (key, earlier) in then {
        let remedy = if earlier.was_locked {
            WAS_LOCKED
        } else {
            KeyRemedy::Write(earlier, 0)
        };
        remedies.insert(key, remedy);
    }
    Ok(remedies)
}

/// Without values, which may be secrets.
fn difference(remedies: &BTreeMap<String, KeyRemedy>) -> String {
    let mut text = String::new();

    for (key, remedy) in remedies {
        let key = visible(key);
        let _ = match remedy {
            KeyRemedy::Write(earlier, 0) => {
                writeln!(text, "create  {key} ({} bytes)", earlier.value.len())
            }
            KeyRemedy::Write(earlier, _) => {
                writeln!(text, "update  {key} ({} bytes)", earlier.value.len())
            }
            KeyRemedy::Delete(_) => writeln!(text, "delete  {key}"),
            KeyRemedy::Keep(why) => writeln!(text, "keep    {key} ({why})"),
        };
    }
    text
}

struct KeyWriter<'a> {
    client: &'a Client<'a>,
    dc: Option<&'a str>,
    written: usize,
    conflicts: Vec<String>,
}

impl KeyWriter<'_> {
    fn write_all(&mut self, mut changes: &[(&String, &KeyRemedy)]) -> Result<(), String> {
        while !changes.is_empty() {
            let mut bytes = 0;
            let ops = changes.iter().take(MAX_TXN_OPS).map_while(|(key, remedy)| {
                let op = operation(key, remedy)?;
                bytes += op.to_string().len();
                (bytes <= MAX_TXN_BYTES).then_some(op)
            });
            let ops = Vec::from_iter(ops);

            let (batch, rest) = changes.split_at(ops.len().max(1));
            if ops.len() > 1 && self.commit(ops)? {
                self.written += batch.len();
            } else {
                batch
                    .iter()
                    .try_for_each(|(key, remedy)| self.write_one(key, remedy))?;
            }
            changes = rest;
        }
        Ok(())
    }

    fn query(&self) -> QueryParams {
        QueryParams::default().with_some("dc", self.dc)
    }

    /// False if the transaction certainly had no effect.
    fn commit(&self, ops: Vec<Value>) -> Result<bool, String> {
        let body = Value::Array(ops).to_string().into_bytes();
        let response = self.client.send("PUT", "/v1/txn", self.query(), body)?;

        match response.status {
            200 => Ok(true),
            403 | 409 | 413 => Ok(false),
            _ => Err(unexpected(&response)),
        }
    }

    fn write_one(&mut self, key: &str, remedy: &KeyRemedy) -> Result<(), String> {
        let target = format!("/v1/kv/{}", path(key));
        let answer = match remedy {
            KeyRemedy::Write(earlier, index) => {
                let query = self.query().with("cas", index).with("flags", earlier.flags);
                let query = query.with_some("ttl", earlier.ttl.map(duration::format));
                self.client
                    .succeed("PUT", &target, query, earlier.value.clone())
            }
            KeyRemedy::Delete(index) => {
                let query = self.query().with("cas", index);
                self.client.succeed("DELETE", &target, query, Vec::new())
            }
            KeyRemedy::Keep(_) => return Ok(()),
        };

        let took = answer.and_then(|body| took_effect(&body));
        if took.map_err(|error| format!("{}: {error}", visible(key)))? {
            self.written += 1;
        } else {
            self.conflicts.push(key.to_owned());
        }
        Ok(())
    }
}

/// The remedy as an operation of a transaction, which has none for a key with a TTL.
fn operation(key: &str, remedy: &KeyRemedy) -> Option<Value> {
    let op = match remedy {
        KeyRemedy::Write(earlier, index) if earlier.ttl.is_none() => json!({
            "Verb": "cas", "Key": key, "Index": index, "Flags": earlier.flags, "Value": STANDARD.encode(&earlier.value),
        }),
        KeyRemedy::Delete(index) => json!({"Verb": "delete-cas", "Key": key, "Index": index}),
        KeyRemedy::Write(..) | KeyRemedy::Keep(_) => return None,
    };
    Some(json!({ "KV": op }))
}
