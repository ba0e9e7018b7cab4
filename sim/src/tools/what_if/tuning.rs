//! Loads the user's configuration files for simulated hosts. Their timing applies; their addresses and secrets do not.

use super::file::read_text;
use muster_config::{self as config, Config, ConfigSource, SourceFormat, Sources};
use serde_json::json;
use sim_plan::agent_config::host_of;
use sim_record::HostId;
use std::path::Path;

/// A file, or the files of a directory in the order of their names, as `-config-dir` takes them.
pub fn sources(path: &Path) -> Result<Vec<ConfigSource>, String> {
    let source = |path: &Path| {
        let name = path.display().to_string();
        let format = SourceFormat::of_file(&name)
            .ok_or_else(|| format!("{name}: must be a directory, or end in .hcl or .json"))?;
        Ok(ConfigSource {
            name,
            format,
            text: read_text(path)?,
        })
    };
    let Ok(directory) = path.read_dir() else {
        return source(path).map(|source| vec![source]);
    };
    let mut files: Vec<_> = directory
        .flatten()
        .map(|it| it.path())
        .filter(|it| SourceFormat::of_file(&it.to_string_lossy()).is_some())
        .collect();
    files.sort();
    files.iter().map(|file| source(file)).collect()
}

/// Reads files as an agent would, on a host that has none of their addresses.
pub fn load(mut files: Vec<ConfigSource>, is_server: bool) -> Result<Config, String> {
    let ip = HostId(1).ip();
    let own = json!({
        "server": is_server, "bootstrap": false, "bootstrap_expect": 0, "data_dir": "/data", "bind_addr": ip, "client_addr": ip,
        "advertise_addr": ip, "advertise_addr_wan": ip, "serf_lan": ip, "serf_wan": ip, "addresses": {"http": ip, "https": ip, "dns": ip},
    });
    files.push(ConfigSource {
        name: "the simulated host".to_owned(),
        format: SourceFormat::Json,
        text: own.to_string(),
    });
    config::load(
        &Sources {
            files,
            ..Sources::default()
        },
        &host_of(HostId(1)),
    )
    .map_err(|e| e.to_string())
}
