//! Templates of prepared queries: `${...}` in their text fields, in the syntax of HIL as far as Consul documents it.

use super::spec::{NAME_PREFIX_MATCH, QuerySpec};
use muster_model::{FormatLevel, go_regex};
use regex::{Regex, RegexBuilder};
use std::cell::Cell;
use std::collections::BTreeMap;

/// Size limit of a compiled regular expression, in bytes.
const MAX_REGEXP_BYTES: usize = 1 << 20;

/// Limit on the total text interpolated into one template, in bytes.
const MAX_FILLED_BYTES: usize = 64 << 10;

/// Longest name matched against a `Regexp`, in bytes. `(.{1,253})$` takes 12 µs per byte and blocks other requests.
const MAX_MATCHED_BYTES: usize = 1 << 10;

/// Why a template is invalid or cannot be rendered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// Unknown template type.
    #[error("Bad Template.Type '{0}'")]
    Kind(String),
    /// Invalid regular expression.
    #[error("Bad Template.Regexp: {0}")]
    Regexp(String),
    /// The requested name expands to too much text.
    #[error(
        "the template fills in more than {MAX_FILLED_BYTES} bytes, the last of them in {0}: ask for a shorter name"
    )]
    TooLong(String),
    /// The requested name, of this many bytes, is too long to match.
    #[error(
        "the name has {0} bytes, and a template with a Regexp takes at most {MAX_MATCHED_BYTES}: ask for a shorter name"
    )]
    LongName(usize),
    /// A field has a syntax error.
    #[error("Bad format '{text}' in {field}, column {column}: {rule}")]
    Format {
        /// The field's name.
        field: String,
        /// The field's content.
        text: String,
        /// Position of the error in characters, starting at 1.
        column: usize,
        /// Description of the error.
        rule: String,
    },
}

/// The variables available to a template.
#[derive(Debug, Clone, Copy, Default)]
pub struct TemplateInput<'a> {
    /// The requested name.
    pub name: &'a str,
    /// The segment of the agent that received the request.
    pub segment: &'a str,
}

/// A parsed piece of a field.
#[derive(Debug, Clone, PartialEq, Eq)]
enum TemplatePart {
    Text(String),
    Full,
    Prefix,
    Suffix,
    Match(usize),
    Segment,
}

/// Validates a query, including its fields if it is a template. Returns the compiled regular expression.
pub fn check(spec: &QuerySpec) -> Result<Option<Regex>, TemplateError> {
    if !spec.is_template() {
        return Ok(None);
    }
    if spec.template.kind != NAME_PREFIX_MATCH {
        return Err(TemplateError::Kind(spec.template.kind.clone()));
    }
    let regexp = match spec.template.regexp.as_str() {
        "" => None,
        text if spec.sent_empty.has_go_regexp => Some(compile_go(text)?),
        text => Some(compile_released(text)?),
    };
    // With an empty name nothing is interpolated, so all releases accept the same templates.
    render(
        &QuerySpec {
            name: String::new(),
            ..spec.clone()
        },
        regexp.as_ref(),
        &TemplateInput::default(),
    )?;
    Ok(regexp)
}

/// The dialect of the releases up to 0.5.0. Their log entries must keep their result, errors included.
fn compile_released(text: &str) -> Result<Regex, TemplateError> {
    let built = RegexBuilder::new(text).size_limit(MAX_REGEXP_BYTES).build();

    // The message would otherwise span several lines.
    built.map_err(|error| {
        let message = error.to_string();
        TemplateError::Regexp(Vec::from_iter(message.split_whitespace()).join(" "))
    })
}

fn compile_go(text: &str) -> Result<Regex, TemplateError> {
    go_regex::compile(text, MAX_REGEXP_BYTES)
        .map_err(|error| TemplateError::Regexp(error.to_string()))
}

impl QuerySpec {
    /// Marks a new template as being in Go's dialect, unless both dialects read it alike.
    ///
    /// The mark needs a format level. Below that, only a template that could not be stored otherwise gets it.
    pub fn choose_dialect(&mut self, level: FormatLevel) {
        let text = &self.template.regexp;
        let differs = self.is_template() && go_regex::translate(text).is_ok_and(|it| it != *text);

        self.sent_empty.has_go_regexp =
            differs && (level >= FormatLevel::GO_TEMPLATES || compile_released(text).is_err());
    }

    /// Renders a template that is not in the table, and so has no compiled expression. A plain query is unchanged.
    ///
    /// # Errors
    /// It is not a valid template, or the name is too long for it.
    pub fn rendered(&self, asked: &TemplateInput<'_>) -> Result<QuerySpec, TemplateError> {
        if !self.is_template() {
            return Ok(self.clone());
        }
        render(self, check(self)?.as_ref(), asked)
    }

    /// The format level that its readers need.
    pub(crate) fn needs(&self) -> FormatLevel {
        if self.lock().is_some() {
            FormatLevel::ROLES_AND_ZONES
        } else if self.sent_empty.has_go_regexp {
            FormatLevel::GO_TEMPLATES
        } else {
            FormatLevel::FIRST
        }
    }
}

/// Renders a template for `asked`.
pub(super) fn render(
    spec: &QuerySpec,
    regexp: Option<&Regex>,
    asked: &TemplateInput<'_>,
) -> Result<QuerySpec, TemplateError> {
    if regexp.is_some() && asked.name.len() > MAX_MATCHED_BYTES {
        return Err(TemplateError::LongName(asked.name.len()));
    }
    let groups = regexp.and_then(|regexp| regexp.captures(asked.name));
    let suffix = asked.name.get(spec.name.len()..).unwrap_or_default();
    let left = Cell::new(MAX_FILLED_BYTES);
    let fill = |part: TemplatePart| {
        let filled = match part {
            TemplatePart::Text(text) => return Some(text),
            TemplatePart::Full => asked.name,
            TemplatePart::Prefix => &spec.name,
            TemplatePart::Suffix => suffix,
            TemplatePart::Match(group) => groups
                .as_ref()
                .and_then(|groups| groups.get(group))
                .map_or("", |found| found.as_str()),
            TemplatePart::Segment => asked.segment,
        };
        left.set(left.get().checked_sub(filled.len())?);
        Some(filled.to_owned())
    };
    let one = |field: &str, text: &str| {
        parse(field, text)?
            .into_iter()
            .map(fill)
            .collect::<Option<String>>()
            .ok_or_else(|| TemplateError::TooLong(field.to_owned()))
    };
    let all = |field: &str, texts: &[String]| -> Result<Vec<String>, TemplateError> {
        texts
            .iter()
            .enumerate()
            .map(|(at, text)| one(&format!("{field}[{at}]"), text))
            .collect()
    };
    let pairs = |field: &str,
                 of: &BTreeMap<String, String>|
     -> Result<BTreeMap<String, String>, TemplateError> {
        of.iter()
            .map(|(key, text)| Ok((key.clone(), one(&format!("{field}[{key}]"), text)?)))
            .collect()
    };
    let mut made = spec.clone();
    let service = &mut made.service;
    service.service = one("Service.Service", &service.service)?;
    service.datacenters = all("Service.Failover.Datacenters", &service.datacenters)?;
    service.ignore_check_ids = all("Service.IgnoreCheckIDs", &service.ignore_check_ids)?;
    service.near = one("Service.Near", &service.near)?;
    service.tags = all("Service.Tags", &service.tags)?;
    service.node_meta = pairs("Service.NodeMeta", &service.node_meta)?;
    service.service_meta = pairs("Service.ServiceMeta", &service.service_meta)?;
    if let Some(lock) = &mut made.sent_empty.lock {
        *lock = one("Service.Lock", lock)?;
    }
    if made.template.remove_empty_tags {
        made.service
            .tags
            .retain(|tag| !matches!(tag.as_str(), "" | "!"));
    }
    Ok(made)
}

fn parse(field: &str, text: &str) -> Result<Vec<TemplatePart>, TemplateError> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        // A preceding dollar sign escapes it.
        if rest[..at].ends_with('$') {
            parts.push(TemplatePart::Text(format!("{}${{", &rest[..at - 1])));
            rest = &rest[at + 2..];
            continue;
        }
        let wrong = |rule: String| {
            let behind = text.len() - rest.len() + at;
            TemplateError::Format {
                field: field.to_owned(),
                text: text.to_owned(),
                column: text[..behind].chars().count() + 1,
                rule,
            }
        };
        parts.push(TemplatePart::Text(rest[..at].to_owned()));
        let (inner, behind) = rest[at + 2..]
            .split_once('}')
            .ok_or_else(|| wrong("'${' is not closed by '}'".to_owned()))?;
        parts.push(expression(inner.trim()).map_err(wrong)?);
        rest = behind;
    }
    parts.push(TemplatePart::Text(rest.to_owned()));
    Ok(parts)
}

fn expression(text: &str) -> Result<TemplatePart, String> {
    match text {
        "name.full" => return Ok(TemplatePart::Full),
        "name.prefix" => return Ok(TemplatePart::Prefix),
        "name.suffix" => return Ok(TemplatePart::Suffix),
        "agent.segment" => return Ok(TemplatePart::Segment),
        _other => {}
    }
    let group = text
        .strip_prefix("match")
        .and_then(|rest| rest.trim().strip_prefix('('))
        .and_then(|rest| rest.strip_suffix(')'));
    match group.map(|group| group.trim().parse()) {
        Some(Ok(group)) => Ok(TemplatePart::Match(group)),
        Some(Err(_)) => Err("match() takes the number of a group".to_owned()),
        None => Err(format!(
            "'{text}' is none of name.full, name.prefix, name.suffix, match(N), agent.segment"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::{TemplateError, TemplateInput, TemplatePart, check, parse, render};
    use crate::queries::{NAME_PREFIX_MATCH, QuerySpec, ServiceQuery, TemplateSpec};
    use muster_model::FormatLevel;
    use proptest::prelude::{prop_assert_eq, proptest};

    fn template(name: &str, regexp: &str, service: &str, tags: &[&str]) -> QuerySpec {
        let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        QuerySpec {
            name: name.to_owned(),
            template: TemplateSpec {
                kind: NAME_PREFIX_MATCH.to_owned(),
                regexp: regexp.to_owned(),
                remove_empty_tags: true,
            },
            service: ServiceQuery {
                service: service.to_owned(),
                tags,
                ..ServiceQuery::default()
            },
            ..QuerySpec::default()
        }
    }

    fn made(spec: &QuerySpec, name: &str) -> (String, Vec<String>) {
        let regexp = check(spec).unwrap();
        let made = render(
            spec,
            regexp.as_ref(),
            &TemplateInput {
                name,
                segment: "east",
            },
        )
        .unwrap();
        (made.service.service, made.service.tags)
    }

    #[test]
    fn a_template_keeps_the_dialect_that_it_was_stored_in() {
        let mut spec = template("g", r"^g(\w+)", "${match(1)}", &[]);
        spec.choose_dialect(FormatLevel::new(6));
        assert_eq!(spec.needs(), FormatLevel::FIRST);
        assert_eq!(made(&spec, "grün").0, "rün");

        spec.choose_dialect(FormatLevel::GO_TEMPLATES);
        assert_eq!(spec.needs(), FormatLevel::GO_TEMPLATES);
        assert_eq!(made(&spec, "grün").0, "r");
    }

    #[test]
    fn only_a_template_that_needs_gos_dialect_waits_for_its_level() {
        let needs = |regexp, level| {
            let mut spec = template("g", regexp, "web", &[]);
            spec.choose_dialect(level);
            assert!(check(&spec).is_ok(), "{regexp}");
            spec.needs()
        };

        for regexp in [r"[\w-.]", r"\w{1,63}"] {
            assert!(check(&template("g", regexp, "web", &[])).is_err());
            assert_eq!(needs(regexp, FormatLevel::FIRST), FormatLevel::GO_TEMPLATES);
        }
        for regexp in ["", "^g(.*)$", "(?x) g"] {
            assert_eq!(needs(regexp, FormatLevel::NEWEST), FormatLevel::FIRST);
        }
    }

    #[test]
    fn what_all_fields_together_fill_in_is_bounded() {
        let spec = template("g", "", "${name.full}", &["${name.full}"]);
        let asked = |length| {
            render(
                &spec,
                None,
                &TemplateInput {
                    name: &"g".repeat(length),
                    segment: "",
                },
            )
            .err()
        };
        assert_eq!(
            (asked(32 << 10), asked((32 << 10) + 1)),
            (
                None,
                Some(TemplateError::TooLong("Service.Tags[0]".to_owned()))
            )
        );
        assert!(
            check(&template(
                &"g".repeat(40_000),
                "",
                "${name.prefix}${name.prefix}",
                &[]
            ))
            .is_ok()
        );
    }

    #[test]
    fn an_expression_is_not_tried_on_a_long_name() {
        let spec = template("g", "(.{1,3})$", "${match(1)}", &[]);
        assert_eq!(made(&spec, &"g".repeat(1_024)).0, "ggg");
        let refused = render(
            &spec,
            check(&spec).unwrap().as_ref(),
            &TemplateInput {
                name: &"g".repeat(1_025),
                segment: "",
            },
        );
        assert_eq!(refused.err(), Some(TemplateError::LongName(1_025)));
    }

    #[test]
    fn the_name_its_parts_and_the_groups_are_filled_in() {
        let spec = template(
            "geo-",
            "^geo-(.*?)-([^-]+?)$",
            "${match(1)}",
            &[
                "${match(2)}",
                "${name.suffix}",
                "${match(9)}",
                "!${ match(9) }",
            ],
        );
        assert_eq!(
            made(&spec, "geo-db-main"),
            (
                "db".to_owned(),
                vec!["main".to_owned(), "db-main".to_owned()]
            )
        );
        assert_eq!(
            made(&spec, "geo-db").0,
            "",
            "an expression that finds nothing has no groups"
        );
        let spec = template(
            "a",
            "",
            "<${name.full}|${name.prefix}|${agent.segment}|$${name.full}|$|}>",
            &[],
        );
        assert_eq!(made(&spec, "abc").0, "<abc|a|east|${name.full}|$|}>");
    }

    #[test]
    fn what_cannot_be_read_is_said_with_its_place() {
        let error = |service: &str| {
            check(&template("", "", service, &[]))
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            error("é${nome.full}"),
            "Bad format 'é${nome.full}' in Service.Service, column 2: \
             'nome.full' is none of name.full, name.prefix, name.suffix, match(N), agent.segment"
        );
        assert!(error("a-${name.full").contains("column 3: '${' is not closed"));
        assert!(
            error("${match(x)}").contains("number of a group")
                && error("${match(-1)}").contains("number of a group")
        );
        let tags = check(&template("", "", "s", &["fine", "${"]))
            .unwrap_err()
            .to_string();
        assert!(tags.contains("Service.Tags[1]"), "{tags}");
        let other = QuerySpec {
            template: TemplateSpec {
                kind: "zzz".to_owned(),
                ..TemplateSpec::default()
            },
            ..QuerySpec::default()
        };
        assert_eq!(
            check(&other).unwrap_err(),
            TemplateError::Kind("zzz".to_owned())
        );
        assert!(
            matches!(check(&template("", "(", "s", &[])), Err(TemplateError::Regexp(why)) if why.contains("unclosed"))
        );
        assert!(
            check(&template("", "(a{9999}){9999}", "s", &[])).is_err(),
            "an expression may not take any memory it likes"
        );
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "([$]{0,2}[{]?(name.full|match\\(|[0-9]|é|[)}])?){0,6}") {
            if let Ok(parts) = parse("f", &text) {
                let plain = parts.iter().all(|part| matches!(part, TemplatePart::Text(_)));
                let escaped = text.match_indices("${").all(|(at, _)| text[..at].ends_with('$'));
                prop_assert_eq!(plain, escaped, "{}", text);
            }
        }

        #[test]
        fn text_without_a_brace_is_left_alone(text in "[^{]{0,20}") {
            prop_assert_eq!(made(&template("", "", &text, &[]), "x").0, text);
        }
    }
}
