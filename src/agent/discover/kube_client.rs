//! A client of a Kubernetes API server, with the credentials of a kubeconfig or of the pod.

use super::{read, read_if_present, read_in_home, run};
use crate::cluster::cloud_client::{CloudClient, retry_after};
use http::Method;
use muster_config::TlsFiles;
use muster_http::ResponseBody;
use muster_join::discover::kubeconfig::{KubeAccess, KubeSource};
use muster_join::discover::{CloudRequest, base_url};
use muster_runtime::Runtime;
use muster_tls::ServerTrust;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where Kubernetes mounts a pod's service account.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const MAX_REFUSAL_BYTES: usize = 64 << 10;

/// From the file `kubeconfig`, `KUBECONFIG`, `~/.kube/config` or the pod's service account, whichever exists first.
///
/// # Errors
/// If a kubeconfig is unusable.
pub async fn kube_access<R: Runtime>(
    kubeconfig: Option<&str>,
) -> Result<Option<KubeAccess>, String> {
    let mut files = Vec::new();
    match (kubeconfig, R::variable("KUBECONFIG")) {
        (Some(path), _) => files.push((PathBuf::from(path), read::<R>(Path::new(path)).await?)),
        (None, Some(paths)) => {
            for path in paths.split(':') {
                let text = read_if_present::<R>(Path::new(path)).await?;
                files.extend(text.map(|text| (PathBuf::from(path), text)));
            }
        }
        (None, None) => files.extend(read_in_home::<R>(".kube/config").await?),
    }
    if !files.is_empty() {
        let access = KubeAccess::of_files(&files).map_err(|why| format!("kubeconfig: {why}"))?;
        return Ok(Some(access));
    }

    let address =
        R::variable("KUBERNETES_SERVICE_HOST").zip(R::variable("KUBERNETES_SERVICE_PORT"));
    Ok(address.map(|(host, port)| {
        let file = |name| Some(KubeSource::File(Path::new(SERVICE_ACCOUNT).join(name)));
        let server = if host.contains(':') {
            format!("https://[{host}]:{port}")
        } else {
            format!("https://{host}:{port}")
        };
        KubeAccess {
            server,
            ca: file("ca.crt"),
            token: file("token"),
            ..KubeAccess::default()
        }
    }))
}

/// Why a request has no successful response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeRefusal {
    /// `None` if no response has arrived.
    pub status: Option<u16>,
    /// It has no credentials.
    pub reason: String,
    /// `Retry-After`.
    pub retry_after: Duration,
}

impl From<String> for KubeRefusal {
    fn from(reason: String) -> KubeRefusal {
        KubeRefusal {
            status: None,
            reason,
            retry_after: Duration::ZERO,
        }
    }
}

/// An API server, and the credentials as they were when this was made.
#[derive(Clone)]
pub struct KubeClient<R> {
    pub(super) client: CloudClient<R>,
    pub(super) base: String,
    pub(super) authorization: Option<String>,
}

impl<R: Runtime> KubeClient<R> {
    /// Reads the files that `access` names, and runs its plugin.
    ///
    /// # Errors
    /// If that fails, or a certificate or key is invalid.
    pub async fn new(mut access: KubeAccess) -> Result<KubeClient<R>, String> {
        if let Some(plugin) = access.plugin.take().filter(|_| access.token.is_none()) {
            let output = run::<R>(plugin.args, plugin.env).await?;
            access
                .add_plugin_output(output.as_bytes())
                .map_err(|why| format!("the output of the kubeconfig's exec: {why}"))?;
        }
        let authorization = match access.token {
            Some(token) => Some(format!(
                "Bearer {}",
                String::from_utf8_lossy(&load::<R>(token).await?).trim()
            )),
            None => access.basic,
        };

        let mut files = TlsFiles::default();
        let mut contents = Vec::new();
        if let Some(ca) = access.ca {
            files.ca_file = Some("certificate-authority".into());
            contents.push(("certificate-authority", load::<R>(ca).await?));
        }
        if let Some((certificate, key)) = access.identity {
            files.identity = Some(("client-certificate".into(), "client-key".into()));
            contents.extend([
                ("client-certificate", load::<R>(certificate).await?),
                ("client-key", load::<R>(key).await?),
            ]);
        }

        let base = base_url(&access.server, "");
        let trust = if access.is_insecure {
            ServerTrust::Anybody
        } else {
            ServerTrust::Verified
        };
        let client = if base.starts_with("http://") {
            CloudClient::new()
        } else {
            CloudClient::with_tls(&files, contents, trust, access.server_name).await?
        };
        Ok(KubeClient {
            client,
            base,
            authorization,
        })
    }

    /// Sends a `GET` for `target`, a path with its query, and returns the body as it arrives. The caller sets the
    /// timeout, and retries.
    ///
    /// # Errors
    /// Unless the status is a success.
    pub async fn open(&mut self, target: &str) -> Result<ResponseBody, KubeRefusal> {
        let mut request = CloudRequest::new(Method::GET, format!("{}{target}", self.base));
        let authorization = self.authorization.clone();
        request
            .headers
            .extend(authorization.map(|value| ("authorization", value)));

        let response = self.client.open(&request).await?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }

        let status = response.status().as_u16();
        let retry_after = retry_after(&response);
        let body = response.into_body().read_all(MAX_REFUSAL_BYTES).await;
        Err(KubeRefusal {
            status: Some(status),
            reason: request.refusal(status, &body.unwrap_or_default()).0,
            retry_after,
        })
    }
}

async fn load<R: Runtime>(source: KubeSource) -> Result<Vec<u8>, String> {
    match source {
        KubeSource::Inline(bytes) => Ok(bytes),
        KubeSource::File(path) => read::<R>(&path).await.map(String::into_bytes),
    }
}
