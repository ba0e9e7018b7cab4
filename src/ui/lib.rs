//! Layer 3: the web UI, as a pure function from a request and the values fetched so far to a response.
//!
//! This crate is sans-IO, and may use layers 0 to 2, `query` and `node`.
//!
//! A page asks its `Visit` for what it needs. If a value is missing, [`render`] returns the need instead of a
//! response; the agent fetches it and renders again. So the needs of a finished page are exactly what must be watched
//! to keep it live. A form's write is a need too: a request to the HTTP API, which is made once.

mod catalog;
mod checks;
mod doctor;
mod explain;
mod forms;
mod frame;
mod keys;
mod links;
mod login;
mod maintenance;
mod objects;
mod overview;
mod routes;
mod servers;
#[cfg(test)]
mod tests;
mod visit;
mod widgets;

pub use frame::{ASSETS, assets_version};
pub use visit::UiSite;
pub use visit::{LeaderOutage, LoginLapse, UiCall, UiNeed, UiRequest, UiSource, UiValue, UiValues};

use maud::Markup;
use muster_api::ApiError;
use muster_model::Secret;
use std::collections::BTreeMap;
use visit::Visit;

/// What the agent sends to the browser.
pub enum UiResponse {
    /// A status and a document.
    Page(u16, String),
    /// A relative URL.
    Redirect(String),
    /// A value to save as a file.
    Download(Vec<u8>),
    /// Replaces or ends the browser's login, and redirects.
    Login(Option<Secret>, String),
}

/// The result of one attempt to render.
pub struct Rendering {
    /// `None` until the values that the page cannot do without are there.
    pub response: Option<UiResponse>,
    /// Everything that it asked for, and whether it cannot do without.
    pub needs: BTreeMap<UiNeed, bool>,
}

/// The part of a document that differs between pages.
#[derive(Default)]
struct Screen {
    title: String,
    /// Links to the pages above it, below the section.
    crumbs: Markup,
    badge: Markup,
    actions: Markup,
    body: Markup,
    /// Whether its content is current even without a leader.
    is_first_hand: bool,
    /// Parameters to add when the page is rendered again for a live update.
    watch: Vec<(&'static str, String)>,
}

/// Why a page has no [`Screen`].
enum Diversion {
    /// A value has yet to be fetched.
    Pending,
    Failed(ApiError),
    /// The object does not exist. An open page keeps its last state instead of showing this screen.
    Missing(Box<Screen>),
    Respond(UiResponse),
}

type Shown<T = Screen> = Result<T, Diversion>;

impl Screen {
    fn new(title: impl Into<String>, body: Markup) -> Screen {
        Screen {
            title: title.into(),
            body,
            ..Screen::default()
        }
    }

    fn missing(self) -> Diversion {
        Diversion::Missing(Box::new(self))
    }
}

fn redirect<T>(to: String) -> Shown<T> {
    Err(Diversion::Respond(UiResponse::Redirect(to)))
}

/// The response to `request`, or the values that the page still needs.
pub fn render(site: &UiSite, request: &UiRequest, values: &UiValues) -> Rendering {
    let visit = Visit::new(site, request, values);
    let response = match frame::await_leader(&visit).and_then(|()| routes::screen(&visit)) {
        Ok(screen) => Some(frame::document(&visit, 200, &screen)),
        Err(Diversion::Pending) => None,
        Err(Diversion::Missing(screen)) => Some(frame::document(&visit, 404, &screen)),
        Err(Diversion::Failed(error)) => Some(frame::failure(&visit, &error)),
        Err(Diversion::Respond(response)) => Some(response),
    };
    Rendering {
        response,
        needs: visit.into_needs(),
    }
}
