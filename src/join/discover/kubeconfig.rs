//! kubeconfig files: the API server of the current context, and the credentials for it.

use super::{elements, json, owned, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// The maximum nesting depth of a file.
const MAX_DEPTH: usize = 32;

/// A certificate, key or token.
#[derive(Clone, PartialEq, Eq)]
pub enum KubeSource {
    /// Its bytes.
    Inline(Vec<u8>),
    /// The file that holds it.
    File(PathBuf),
}

/// A command that prints an `ExecCredential`, such as `aws eks get-token`.
#[derive(Clone, PartialEq, Eq)]
pub struct KubePlugin {
    /// The program and its arguments.
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
}

/// How to reach an API server. It is not `Debug`, because it holds credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KubeAccess {
    /// The server's URL.
    pub server: String,
    /// The CAs to trust instead of the host's.
    pub ca: Option<KubeSource>,
    /// `insecure-skip-tls-verify`.
    pub is_insecure: bool,
    /// `tls-server-name`.
    pub server_name: Option<String>,
    /// The client certificate and its key.
    pub identity: Option<(KubeSource, KubeSource)>,
    /// The bearer token.
    pub token: Option<KubeSource>,
    /// `username` and `password`, as the value of `Authorization`.
    pub basic: Option<String>,
    /// The command that supplies a token or a certificate.
    pub plugin: Option<KubePlugin>,
}

impl KubeAccess {
    /// Reads the current context of `files`, given by path and text. The first file that has a name or value wins.
    ///
    /// # Errors
    /// If a file is invalid, or the context is incomplete or asks for something unsupported.
    pub fn of_files(files: &[(PathBuf, String)]) -> Result<KubeAccess, String> {
        let mut parsed = Vec::new();
        for (path, text) in files {
            parsed.push((
                path.parent().unwrap_or(Path::new("")),
                yaml(text).map_err(|why| format!("{}: {why}", path.display()))?,
            ));
        }
        let find = |kind: &str, name: &str| {
            let found = parsed.iter().find_map(|(dir, file)| {
                Some((
                    *dir,
                    elements(file, &format!("/{kind}s")).find(|item| item["name"] == name)?,
                ))
            });
            found
                .map(|(dir, item)| (dir, &item[kind]))
                .ok_or_else(|| format!("there is no {kind} {name:?}"))
        };
        let current = parsed
            .iter()
            .find_map(|(_, file)| text(file, "/current-context"))
            .ok_or("current-context is not set")?;
        let (_, context) = find("context", current)?;
        let (dir, cluster) = find("cluster", text(context, "/cluster").unwrap_or_default())?;
        let (user_dir, user) =
            text(context, "/user").map_or(Ok((dir, &Value::Null)), |name| find("user", name))?;
        let unsupported = [
            (user, "auth-provider"),
            (user, "as"),
            (cluster, "proxy-url"),
        ];
        if let Some((_, key)) = unsupported
            .iter()
            .find(|(block, key)| !block[*key].is_null() && block[*key] != "")
        {
            return Err(format!(
                "{key} is not supported: use a token, a client certificate or exec, and HTTPS_PROXY for a proxy"
            ));
        }
        let identity = match (
            source(user, "client-certificate", user_dir)?,
            source(user, "client-key", user_dir)?,
        ) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err("client-certificate and client-key must be set together".to_owned()),
        };
        let token_file = text(user, "/tokenFile").map(|path| KubeSource::File(user_dir.join(path)));
        let basic = |name| {
            format!(
                "Basic {}",
                STANDARD.encode(format!(
                    "{name}:{}",
                    text(user, "/password").unwrap_or_default()
                ))
            )
        };
        Ok(KubeAccess {
            server: owned(cluster, "/server").ok_or("the cluster has no server")?,
            ca: source(cluster, "certificate-authority", dir)?,
            is_insecure: is_true(cluster, "/insecure-skip-tls-verify"),
            server_name: owned(cluster, "/tls-server-name"),
            identity,
            token: token_file.or_else(|| inline(user, "/token")),
            basic: text(user, "/username").map(basic),
            plugin: plugin(&user["exec"], cluster, user_dir),
        })
    }

    /// Takes the credentials that the plugin printed.
    ///
    /// # Errors
    /// If there are none.
    pub fn add_plugin_output(&mut self, output: &[u8]) -> Result<(), String> {
        let printed = json(output)?;
        let identity = inline(&printed, "/status/clientCertificateData")
            .zip(inline(&printed, "/status/clientKeyData"));
        self.token = inline(&printed, "/status/token");
        if self.token.is_none() && identity.is_none() {
            return Err("status.token is missing".to_owned());
        }
        self.identity = identity.or(self.identity.take());
        Ok(())
    }
}

fn is_true(object: &Value, pointer: &str) -> bool {
    matches!(
        text(object, pointer),
        Some("true" | "True" | "TRUE" | "yes")
    )
}

fn inline(object: &Value, pointer: &str) -> Option<KubeSource> {
    text(object, pointer).map(|text| KubeSource::Inline(text.into()))
}

/// The base64 under `key-data`, or else the path under `key`, which is relative to the file's directory.
fn source(block: &Value, key: &str, dir: &Path) -> Result<Option<KubeSource>, String> {
    let Some(encoded) = text(block, &format!("/{key}-data")) else {
        return Ok(text(&block[key], "").map(|path| KubeSource::File(dir.join(path))));
    };
    let decoded = STANDARD.decode(encoded.split_whitespace().collect::<String>());
    decoded
        .map(|bytes| Some(KubeSource::Inline(bytes)))
        .map_err(|_| format!("{key}-data must be base64"))
}

/// What a plugin gets in `KUBERNETES_EXEC_INFO`.
fn plugin_request(exec: &Value, cluster: &Value) -> Value {
    let mut spec = serde_json::json!({"interactive": false});

    if is_true(exec, "/provideClusterInfo") {
        let mut extensions = elements(cluster, "/extensions");
        let config = extensions.find(|it| it["name"] == "client.authentication.k8s.io/exec");

        spec["cluster"] = serde_json::json!({
            "server": cluster["server"],
            "tls-server-name": cluster["tls-server-name"],
            "insecure-skip-tls-verify": is_true(cluster, "/insecure-skip-tls-verify"),
            "certificate-authority-data": cluster["certificate-authority-data"],
            "config": config.map(|it| &it["extension"]),
        });
    }
    serde_json::json!({"apiVersion": exec["apiVersion"], "kind": "ExecCredential", "spec": spec})
}

fn plugin(exec: &Value, cluster: &Value, dir: &Path) -> Option<KubePlugin> {
    let command = text(exec, "/command")?;
    let program = if command.contains('/') {
        dir.join(command).display().to_string()
    } else {
        command.to_owned()
    };
    let args = [program]
        .into_iter()
        .chain(elements(exec, "/args").filter_map(|arg| arg.as_str().map(str::to_owned)))
        .collect();
    let request = plugin_request(exec, cluster);
    let env = elements(exec, "/env").filter_map(|pair| {
        Some((
            owned(pair, "/name")?,
            owned(pair, "/value").unwrap_or_default(),
        ))
    });
    Some(KubePlugin {
        args,
        env: env
            .chain([("KUBERNETES_EXEC_INFO".to_owned(), request.to_string())])
            .collect(),
    })
}

/// The first document, with every scalar but null as a string.
fn yaml(text: &str) -> Result<Value, String> {
    let mut parser = Parser::new_from_str(text);
    // The open collections, each with the key that waits for its value.
    let mut open: Vec<(Value, Option<String>)> = Vec::new();
    loop {
        let (event, at) = parser
            .next_token()
            .map_err(|error| format!("invalid YAML in line {}", error.marker().line()))?;
        let value = match event {
            Event::Scalar(text, TScalarStyle::Plain, ..)
                if matches!(text.as_str(), "" | "~" | "null") =>
            {
                Value::Null
            }
            Event::Scalar(text, ..) => Value::String(text),
            Event::SequenceStart(..) | Event::MappingStart(..) if open.len() == MAX_DEPTH => {
                return Err(format!(
                    "line {}: nested deeper than {MAX_DEPTH} levels",
                    at.line()
                ));
            }
            Event::SequenceStart(..) => {
                open.push((Value::Array(Vec::new()), None));
                continue;
            }
            Event::MappingStart(..) => {
                open.push((Value::Object(Map::new()), None));
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                open.pop().map_or(Value::Null, |(collection, _)| collection)
            }
            Event::Alias(_) => {
                return Err(format!(
                    "line {}: aliases are not supported; 'kubectl config view --raw' expands them",
                    at.line()
                ));
            }
            Event::StreamEnd => return Ok(Value::Null),
            Event::Nothing | Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {
                continue;
            }
        };
        match open.last_mut() {
            Some((Value::Array(items), _)) => items.push(value),
            Some((Value::Object(object), waiting)) => match waiting.take() {
                Some(key) => _ = object.insert(key, value),
                None => *waiting = Some(value.as_str().unwrap_or_default().to_owned()),
            },
            _ => return Ok(value),
        }
    }
}
