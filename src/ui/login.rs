//! Logging in with a token. The page lies directly below `content_path`, which thereby becomes the cookie's path.

use super::forms::{FormBuilder, FormControl, FormFault};
use super::visit::{LoginLapse, UiSource, Visit, settled};
use super::widgets::{all_tags, facts, notice, time};
use super::{Diversion, Screen, Shown, UiResponse, objects};
use maud::{Markup, html};
use muster_model::Secret;

/// A link to this page. After a form was posted it opens a new tab, so that what was typed stays.
pub(super) fn link(visit: &Visit<'_>, class: &str, label: &str) -> Markup {
    let target = visit.form.as_ref().map(|_| "_blank");
    html! { a class={ "login " (class) } href=(visit.login_href()) target=[target] { (label) } }
}

/// Says why the browser's login does not count.
pub(super) fn lapse(visit: &Visit<'_>) -> Markup {
    let (what, why) = match visit.request.lapse {
        None => return html! {},
        Some(LoginLapse::Ended) => ("Your login has ended.", ""),
        Some(LoginLapse::Unverified) => (
            "This agent cannot verify your login.",
            " That needs a leader, and a finalized upgrade to 0.4.",
        ),
    };
    let content = html! {
        b { (what) } (why)
        @if visit.path != "@login" {
            " " (link(visit, "", "Log in again"))
            @if visit.form.is_some() { " in a new tab, and then send this form again" } "."
        }
    };
    notice("warning", content)
}

pub(super) fn page(visit: &Visit<'_>) -> Shown {
    if !visit.request.has_acls {
        return Ok(objects::acls_off());
    }
    let is_own = |path: &&str| {
        let is_plain = path
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_./%!".contains(&byte));
        is_plain
            && !path
                .split('/')
                .any(|part| part.to_lowercase().replace("%2e", ".") == "..")
    };
    let next = visit.root()
        + visit
            .params
            .value("next")
            .filter(is_own)
            .unwrap_or_default();
    let fault = match visit
        .posted("token")
        .map(|token| Secret::given(token.trim()))
    {
        None => None,
        Some(_) if visit.param("do") == "logout" => {
            return Err(Diversion::Respond(UiResponse::Login(None, next)));
        }
        Some(None) => Some(FormFault::new("token", "Enter the secret of a token.")),
        Some(secret) => match settled(visit.ask(UiSource::Rights(secret.clone()), 0, true))? {
            Ok(_) => return Err(Diversion::Respond(UiResponse::Login(secret, next))),
            Err(error) if error.kind == Some(muster_model::ErrorKind::TokenNotFound) => Some(
                FormFault::new("token", "No token has this secret. Is it an AccessorID?"),
            ),
            Err(error) => Some(FormFault::new("token", &error.text)),
        },
    };
    let mut form = FormBuilder::new(visit, fault);
    form.field(
        FormControl::Password,
        "token",
        "Token",
        "Its SecretID. The browser does not keep it, but gets a cookie that expires.",
        "",
    );
    let is_logged_in = visit.request.is_logged_in;
    let body = html! {
        @if let Some(grant) = visit.rights().and_then(|rights| rights.grant()).filter(|_| is_logged_in) {
            (facts(&[
                ("Accessor ID", html! { code { (grant.accessor.to_string()) } }),
                ("Policies", all_tags(grant.policies.iter().map(|policy| &policy.name))),
                ("Expires", grant.expires.map(time).unwrap_or_default()),
            ]))
        }
        #login.card.dialog { (form.finish("primary", "Log in", &next)) }
    };
    let actions = html! { @if is_logged_in || visit.request.lapse.is_some() { form method="post" action="?do=logout" { button { "Log out" } } } };
    Ok(Screen {
        actions,
        ..Screen::new(if is_logged_in { "Your token" } else { "Log in" }, body)
    })
}
