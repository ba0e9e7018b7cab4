//! Forms, confirmations and their outcomes. A live update never touches an element with `data-keep`.

use super::visit::{UiCall, Visit};
use super::widgets::{button, denial, notice, prose, text};
use super::{Screen, Shown, redirect};
use maud::{Markup, html};
use muster_acl::Permission;
use muster_api::ApiError;
use muster_model::RequestOutcome;
use serde_json::Value;
use std::collections::BTreeSet;

const MAX_OPTIONS: usize = 500;
/// No form has more.
const MAX_FIELDS: usize = 32;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum FormControl {
    Line,
    Password,
    Lines,
    Checkbox,
    Select(&'static [&'static str]),
}

/// Why a form was not accepted.
pub(super) struct FormFault {
    /// The name of the wrong field, or the empty string.
    pub field: &'static str,
    pub text: String,
}

/// A form under construction. Its fields show what was posted, or else their initial values.
pub(super) struct FormBuilder<'a> {
    visit: &'a Visit<'a>,
    fault: Option<FormFault>,
    content: Markup,
}

impl FormFault {
    pub fn new(field: &'static str, text: &str) -> FormFault {
        FormFault {
            field,
            text: text.to_owned(),
        }
    }
}

impl<'a> FormBuilder<'a> {
    pub fn new(visit: &'a Visit<'a>, fault: Option<FormFault>) -> FormBuilder<'a> {
        FormBuilder {
            visit,
            fault,
            content: html! {},
        }
    }

    pub fn add(&mut self, content: Markup) {
        self.content.0 += &content.0;
    }

    pub fn hidden(&mut self, name: &str, value: &str) {
        self.add(html! { input type="hidden" name=(name) value=(value); });
    }

    pub fn field(
        &mut self,
        control: FormControl,
        name: &str,
        label: &str,
        hint: &str,
        initial: &str,
    ) {
        let value = self.visit.posted(name).unwrap_or(initial);
        self.control(control, name, label, hint, value);
    }

    /// A text field that shows `value` whatever was posted.
    pub fn line(&mut self, name: &str, label: &str, hint: &str, value: &str) {
        self.control(FormControl::Line, name, label, hint, value);
    }

    fn control(&mut self, control: FormControl, name: &str, label: &str, hint: &str, value: &str) {
        let fault = self.fault.take_if(|fault| fault.field == name);
        let (id, about, is_wrong) = (
            format!("field-{name}"),
            format!("about-{name}"),
            fault.is_some(),
        );
        self.add(html! { .field {
            @if control == FormControl::Checkbox {
                input type="checkbox" id=(id) name=(name) value="yes" checked[value == "yes"] aria-describedby=(about);
            }
            label for=(id) { (label) }
            @match control {
                FormControl::Checkbox => {}
                // Parsers drop the first newline of a text area.
                FormControl::Lines => textarea id=(id) name=(name) rows=(value.lines().count().clamp(7, 24) + 1) spellcheck="false"
                    aria-describedby=(about) aria-invalid=(is_wrong) autofocus[is_wrong] { "\n" (value) },
                FormControl::Select(options) => select id=(id) name=(name) aria-describedby=(about) aria-invalid=(is_wrong) {
                    // Otherwise the browser would send the first option in place of a stored value.
                    @if !value.is_empty() && !options.contains(&value) { option selected { (value) } }
                    @for option in options { option selected[*option == value] { (option) } }
                },
                FormControl::Line | FormControl::Password => {
                    @let is_plain = control == FormControl::Line;
                    input id=(id) name=(name) type=(if is_plain { "text" } else { "password" }) value=[is_plain.then_some(value)]
                        spellcheck="false" aria-describedby=(about) aria-invalid=(is_wrong) autofocus[is_wrong];
                }
            }
            div id=(about) { @if let Some(fault) = fault { p.fault { (prose(&fault.text)) } } small { (hint) } }
        } });
    }

    /// A checkbox for each of `options`, the `chosen` ones first. Names beyond [`MAX_OPTIONS`] are typed.
    pub fn picker(&mut self, name: &str, label: &str, options: &[&str], chosen: &str) {
        let fault = self.fault.take_if(|fault| fault.field == name);
        let chosen = Vec::from_iter(chosen.split(',').map(str::trim).filter(|it| !it.is_empty()));
        let others: BTreeSet<_> = options.iter().filter(|it| !chosen.contains(it)).collect();

        self.add(html! { fieldset.field.picker {
            legend { (label) }
            div {
                @for option in &chosen { label { input type="checkbox" name=(name) value=(option) checked; (text(option)) } }
                @for option in others.iter().take(MAX_OPTIONS) { label { input type="checkbox" name=(name) value=(option); (text(option)) } }
                @if chosen.is_empty() && others.is_empty() { small { "There are none yet." } }
            }
            @if others.len() > MAX_OPTIONS { label { "Further names, separated by commas" input name=(name) spellcheck="false"; } }
            @if let Some(fault) = fault { p.fault role="alert" { (prose(&fault.text)) } }
        } });
    }

    /// Marks the field `name` as wrong if the error mentions it.
    pub fn blame(&mut self, name: &'static str) {
        self.fault
            .iter_mut()
            .filter(|fault| fault.text.contains(name))
            .for_each(|fault| fault.field = name);
    }

    /// Says beforehand that the write will be denied.
    pub fn needs(&mut self, permission: Permission, name: &[u8]) {
        if let Some(denied) =
            denial(self.visit, permission, name).filter(|_| self.visit.form.is_none())
        {
            self.add(notice("warning", prose(&denied.text)));
        }
    }

    /// The fields as a closed part of another form.
    pub fn folded(self) -> Markup {
        html! { @if !self.content.0.is_empty() { details { summary { "More options" } (self.content) } } }
    }

    pub fn finish(self, class: &str, submit: &str, back: &str) -> Markup {
        // Otherwise Back restores the typed text beside a newer `cas`, and saving overwrites a version that nobody saw.
        html! { form #form method="post" autocomplete="off" data-keep data-posted[self.visit.form.is_some()] {
            @if let Some(fault) = self.fault { div role="alert" { (notice("critical", prose(&fault.text))) } }
            (self.content)
            .actions { button class=(class) { (submit) } (button("", back, "Cancel")) }
        } }
    }
}

/// Whether a failed write may still have taken effect.
pub(super) fn is_unknown(error: &ApiError) -> bool {
    error
        .kind
        .is_some_and(|kind| kind.outcome() == RequestOutcome::Unknown)
}

/// Makes the write of a posted form, and goes to `then` with the notice `done`. Otherwise returns the form to show.
pub(super) fn submit<'a>(
    visit: &'a Visit<'a>,
    call: UiCall,
    then: &str,
    done: &str,
) -> Shown<FormBuilder<'a>> {
    let fault = match visit.write(call)? {
        None => None,
        Some(Ok(Value::Bool(false))) => Some(FormFault::new(
            "",
            "Nothing was done, because it has changed meanwhile. Check it again.",
        )),
        Some(Ok(_)) => return redirect(format!("{then}?done={done}")),
        Some(Err(error)) if is_unknown(&error) => {
            return redirect(format!("{}?done=unknown", visit.here()));
        }
        Some(Err(error)) => Some(FormFault::new("", &error.text)),
    };
    Ok(FormBuilder::new(visit, fault))
}

/// A question with its consequences, which stay live until it is answered.
pub(super) fn confirmation(
    title: String,
    consequences: Markup,
    form: FormBuilder<'_>,
    class: &str,
    submit: &str,
) -> Screen {
    let back = form.visit.here();
    Screen::new(
        title,
        html! { .card.dialog { #consequences { (consequences) } (form.finish(class, submit, &back)) } },
    )
}

/// The notice after a redirect. The URL selects a fixed text, so a link cannot put words on the page.
pub(super) fn outcome(visit: &Visit<'_>) -> Markup {
    match visit.param("done") {
        "unknown" => notice(
            "warning",
            html! { b { "The outcome is unknown." } " No answer came in time. This page shows whether the change has taken effect." },
        ),
        "saved" => notice("passing", html! { "Saved." }),
        "deleted" => notice("passing", html! { "Deleted." }),
        "restored" => notice("passing", html! { "Restored." }),
        "done" => notice("passing", html! { "Done." }),
        _ => html! {},
    }
}

/// What was typed into a form whose page cannot be built any more.
pub(super) fn unsent(visit: &Visit<'_>) -> Markup {
    let Some(body) = visit
        .request
        .form
        .as_deref()
        .filter(|body| !body.is_empty())
    else {
        return html! {};
    };
    let mut names = Vec::new();
    for (name, _) in body.split('&').filter_map(|pair| pair.split_once('=')) {
        if names.len() < MAX_FIELDS && !names.contains(&name) && !name.eq_ignore_ascii_case("token")
        {
            names.push(name);
        }
    }
    html! { form #form.card.dialog method="post" data-final data-posted {
        p { "This is what you entered." }
        @for name in names { @if let Some(value) = visit.posted_list(name).filter(|value| !value.is_empty()) {
            @if matches!(name, "cas" | "flags" | "ttl") { input type="hidden" name=(name) value=(value); }
            @else { label.field { (text(name)) textarea name=(name) rows=(value.lines().count().min(24)) { "\n" (value) } } }
        } }
        .actions { button.primary { "Try again" } }
    } }
}
