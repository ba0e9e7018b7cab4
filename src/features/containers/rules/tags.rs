//! Tags that every service gets (`tags`).

use super::Container;
use super::variables::split_tags;
use minijinja::value::Serde;
use minijinja::{Environment, UndefinedBehavior};

/// Execution budget of a template, in minijinja's units. It stops endless loops.
const FUEL: u64 = 10_000;

/// Renders `template` to comma-separated tags. Expressions like `{{ Config.Hostname }}` read the container's inspect
/// response.
pub(super) fn forced_tags(template: &str, container: &Container) -> Result<Vec<String>, String> {
    if !template.contains("{{") && !template.contains("{%") {
        return Ok(split_tags(template));
    }
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(FUEL));
    let rendered = environment.render_str(&without_dots(template), Serde(container));
    rendered
        .map(|tags| split_tags(&tags))
        .map_err(|error| error.to_string())
}

/// Converts Go's field syntax, which registrator accepts: `{{.Config.Hostname}}`.
fn without_dots(template: &str) -> String {
    let mut parts = template.split("{{");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        match part.trim_start().strip_prefix('.') {
            Some(field) => text + "{{ " + field,
            None => text + "{{" + part,
        }
    })
}
