//! Serves the web UI: fetches what [`muster_ui`] asks for, and keeps logins and live streams.
//! Forms call the API's routes within the process, so that validation and authorization exist once.
//!
//! Only `host` is generic over the runtime and the backend, so the rest is compiled once.

mod fetch;
mod host;
mod live;
mod logins;
mod needs;
mod shared_logins;

pub(super) use host::answer;

use super::audit::{SHOWN_HEADERS, WebActor};
use super::authorize::header_token;
use super::browser::{self, header};
use super::reply::{self, HttpReply};
use crate::reads::Results;
use crate::support::side_threads::SideThreads;
use host::WebHost;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use logins::LoginCookie;
use muster_api::ApiError;
use muster_api::params::Params;
use muster_model::{Requester, Secret};
use muster_runtime::Runtime;
use muster_ui::{ASSETS, LoginLapse, UiRequest, UiResponse, UiSite, assets_version};
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;

/// The default of each header.
const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    // With `no-referrer` a browser also hides the origin of a form, which the check against CSRF needs.
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
    // Otherwise nginx buffers the live stream.
    ("x-accel-buffering", "no"),
];

/// The state of the web UI.
pub(super) struct WebUi {
    site: UiSite,
    logins: Mutex<logins::BrowserLogins>,
    outages: Mutex<fetch::ObservedOutages>,
    results: Results,
    streams: Arc<Semaphore>,
    threads: SideThreads,
}

/// The browser behind one request.
struct WebVisitor {
    ui: Arc<WebUi>,
    host: Box<dyn WebHost>,
    cookie: Option<LoginCookie>,
    /// Why its cookie was not accepted.
    lapse: Option<LoginLapse>,
    /// The token of its login, or else the one that a reverse proxy has added.
    token: Option<Secret>,
    /// What the audit log shows of the browser.
    headers: Vec<(&'static str, HeaderValue)>,
}

impl WebUi {
    pub fn new<R: Runtime>(site: UiSite, results: Results) -> Arc<WebUi> {
        let (logins, outages) = Default::default();
        Arc::new(WebUi {
            site,
            logins,
            outages,
            results,
            streams: Arc::new(Semaphore::new(live::MAX_STREAMS)),
            threads: SideThreads::new::<R>(),
        })
    }

    /// Whether a request is for the UI. Load balancers probe `/`, so only browsers are led on from there.
    pub fn serves(&self, head: &Parts) -> bool {
        match head
            .uri
            .path()
            .strip_prefix(self.site.settings.content_path.trim_end_matches('/'))
        {
            Some(rest) => rest.is_empty() || rest.starts_with('/'),
            None => {
                head.uri.path() == "/"
                    && header(&head.headers, "accept")
                        .is_some_and(|types| types.contains("text/html"))
            }
        }
    }

    /// Browsers send a cookie to every port of a host, and a login is valid in one datacenter of one cluster. So the
    /// name has the port that the browser uses. At the usual ones it has none.
    fn cookie_name(&self, head: &Parts) -> String {
        let first = |name| header(&head.headers, name).and_then(|list| list.split(',').next());
        let authority = first("x-forwarded-host").or(first("host"));
        let port = authority.and_then(|it| it.trim().rsplit_once(':')?.1.parse::<u16>().ok());

        match port {
            None | Some(80 | 443 | 8500) => format!("muster-{}", self.site.datacenter),
            Some(port) => format!("muster-{}.{port}", self.site.datacenter),
        }
    }

    async fn visitor(self: &Arc<WebUi>, host: Box<dyn WebHost>, head: &Parts) -> Arc<WebVisitor> {
        let name = self.cookie_name(head) + "=";
        // A browser sends the one with the longest path first.
        let cookie = head
            .headers
            .get_all("cookie")
            .iter()
            .flat_map(|all| all.as_bytes().split(|byte| *byte == b';'))
            .filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(&name))
            .find_map(LoginCookie::parse);
        let shown = |name: &&'static str| Some((*name, head.headers.get(*name)?.clone()));
        let mut visitor = WebVisitor {
            headers: SHOWN_HEADERS.iter().filter_map(shown).collect(),
            ui: self.clone(),
            cookie: cookie.filter(|_| host.acl().enabled),
            host,
            lapse: None,
            token: header_token(&head.headers).and_then(Secret::given),
        };

        if let Some(cookie) = &visitor.cookie {
            match visitor.check_login(cookie).await {
                Ok(token) => visitor.token = Some(token),
                Err(lapse) => visitor.lapse = Some(lapse),
            }
        }
        Arc::new(visitor)
    }
}

/// Decides, before its body is read, whether a request is served.
fn admit(host: &dyn WebHost, head: &Parts) -> Result<(), ApiError> {
    match head.method {
        _ if host.settings().is_blocked(head.uri.path().as_bytes()) => Err(fetch::blocked()),
        Method::GET | Method::HEAD => Ok(()),
        // Unlike in the API, `Access-Control-Allow-Origin` makes no exception, because a cookie may stand for a token.
        Method::POST if browser::is_same_origin(&head.headers, host.is_tls()) == Some(true) => {
            Ok(())
        }
        Method::POST => Err(ApiError::new(
            403,
            "Cross-origin request refused: only the web UI's own pages may send its forms. A reverse proxy has to pass on Host, or \
             set X-Forwarded-Host",
        )),
        _ => Err(ApiError::new(
            405,
            format!("method {} not allowed", head.method),
        )),
    }
}

async fn respond(
    ui: &Arc<WebUi>,
    host: Box<dyn WebHost>,
    head: &Parts,
    form: Result<Option<Vec<u8>>, ApiError>,
) -> HttpReply {
    let mut reply = async { route(ui, host, head, form?).await }
        .await
        .unwrap_or_else(reply::refusal);
    for (name, value) in HEADERS {
        reply
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    if reply.status() == StatusCode::METHOD_NOT_ALLOWED {
        with_header(reply, "allow", "GET,HEAD,POST")
    } else {
        reply
    }
}

async fn route(
    ui: &Arc<WebUi>,
    host: Box<dyn WebHost>,
    head: &Parts,
    form: Option<Vec<u8>>,
) -> Result<HttpReply, ApiError> {
    let (root, query) = (
        &ui.site.settings.content_path,
        head.uri.query().unwrap_or_default(),
    );
    let Some(path) = head.uri.path().strip_prefix(root) else {
        return Ok(see_other(
            &root[head.uri.path().rfind('/').map_or(0, |slash| slash + 1)..],
        ));
    };
    if let Some((_, content_type, content)) = ASSETS.iter().find(|(name, ..)| *name == path) {
        let caching = if query == assets_version() {
            "max-age=31536000, immutable"
        } else {
            "no-cache"
        };
        return Ok(with_header(
            reply::of_type(content_type, (*content).into()),
            "cache-control",
            caching,
        ));
    }

    let visitor = ui.visitor(host, head).await;
    let first = |name| header(&head.headers, name).and_then(|list| list.split(',').next());
    let is_secure = visitor.host.is_tls()
        || ["x-forwarded-proto", "origin"]
            .map(first)
            .iter()
            .flatten()
            .any(|text| text.starts_with("https"));
    let request = UiRequest {
        target: format!("{path}?{query}"),
        form: form.map(|body| String::from_utf8_lossy(&body).into_owned()),
        origin: format!(
            "http{}://{}{}",
            if is_secure { "s" } else { "" },
            first("x-forwarded-host")
                .or(first("host"))
                .unwrap_or_default(),
            first("x-forwarded-prefix")
                .unwrap_or_default()
                .trim_end_matches('/')
        ),
        has_acls: visitor.host.acl().enabled,
        is_logged_in: visitor.cookie.is_some() && visitor.lapse.is_none(),
        lapse: visitor.lapse,
    };
    if path == "@live" {
        let page = |target: &str| UiRequest {
            target: target.to_owned(),
            form: None,
            origin: request.origin.clone(),
            ..request
        };
        return live::stream(
            &visitor,
            Params::parse(query)
                .all("page")
                .take(live::MAX_PAGES + 1)
                .map(page)
                .collect(),
        );
    }

    let fetcher = needs::Fetcher::new(visitor.clone(), false);
    let response = fetcher.respond(Arc::new(request)).await?;
    let actor = match &response {
        UiResponse::Login(Some(token), _) => WebActor::Known(Requester::Token(token.clone())),
        UiResponse::Page(..) if path == "@login" => WebActor::RefusedLogin,
        _ => WebActor::Known(Requester::from(visitor.token.clone())),
    };

    let mut reply = match response {
        UiResponse::Page(status, html) => {
            let mut reply = reply::of_type("text/html; charset=utf-8", html.into());
            *reply.status_mut() = StatusCode::from_u16(status).unwrap_or_default();
            reply
        }
        UiResponse::Redirect(to) => see_other(&to),
        UiResponse::Download(value) => with_header(
            reply::of_type("application/octet-stream", value.into()),
            "content-disposition",
            "attachment",
        ),
        UiResponse::Login(token, to) => {
            let cookie = visitor.replace_login(token).await?;
            let header = set_cookie(&ui.cookie_name(head), cookie.as_ref(), is_secure);
            with_header(see_other(&to), "set-cookie", &header)
        }
    };
    reply.extensions_mut().insert(actor);
    Ok(reply)
}

/// Sets or clears the cookie. It has no `Path`: only the browser knows a reverse proxy's.
fn set_cookie(name: &str, cookie: Option<&LoginCookie>, is_secure: bool) -> String {
    let value = cookie.map_or("; Max-Age=0", LoginCookie::reveal);
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{name}={value}; HttpOnly; SameSite=Strict{secure}")
}

fn see_other(location: &str) -> HttpReply {
    with_header(reply::empty(StatusCode::SEE_OTHER), "location", location)
}

fn with_header(mut reply: HttpReply, name: &'static str, value: &str) -> HttpReply {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        reply.headers_mut().insert(name, value);
    }
    reply
}
