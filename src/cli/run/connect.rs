//! `-connect db=5432`: a proxy for as long as the program runs, and its address in `DB_ADDR`.

use crate::args::Args;
use crate::remote::HttpAgent;
use muster_config::ProxySettings;
use std::collections::BTreeMap;

/// The requested proxies, by environment variable name.
pub(super) fn wanted(args: &Args) -> Result<BTreeMap<String, ProxySettings>, String> {
    let mut wanted = BTreeMap::<String, ProxySettings>::new();
    for text in args.values("connect") {
        let wrong = |rule: String| format!("invalid value {text:?} for flag -connect: {rule}");
        let (service, listen) = text
            .split_once('=')
            .ok_or_else(|| wrong("must be SERVICE=PORT, such as db=5432".to_owned()))?;
        let given = |key| {
            [("service", service), ("listen", listen)]
                .iter()
                .find(|(name, _)| *name == key)
                .map(|(_, text)| (*text).to_owned())
        };
        let settings = ProxySettings::parse(Vec::new(), given).map_err(|(_, rule)| wrong(rule))?;
        if let Some(other) = wanted.values().find(|other| {
            other.listen.overlaps(&settings.listen) && listen.rsplit(':').next() != Some("0")
        }) {
            return Err(wrong(format!(
                "{} already forwards to {}",
                other.listen, other.service
            )));
        }
        let variable = service
            .to_ascii_uppercase()
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
            + "_ADDR";
        if wanted.insert(variable.clone(), settings).is_some() {
            return Err(wrong(format!("another one sets {variable} already")));
        }
    }
    Ok(wanted)
}

/// Starts the proxies and returns the program's environment variables.
pub(super) async fn open<'a>(
    agent: &HttpAgent,
    wanted: &'a BTreeMap<String, ProxySettings>,
) -> Result<Vec<(&'a str, String)>, String> {
    let mut variables = Vec::new();
    if !wanted.is_empty() {
        muster_agent::support::logging::log_to_stderr();
    }
    for (variable, settings) in wanted {
        variables.push((
            variable.as_str(),
            crate::proxy::start(agent, settings.clone(), "-connect")
                .await?
                .to_string(),
        ));
    }
    Ok(variables)
}
