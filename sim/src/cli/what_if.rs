//! `play`: measures a cluster under faults, over many seeds.

use super::check::{page_path, write_page};
use super::choice::{jobs_of, json_of};
use super::{Args, Exit, Failure, terminal};
use crate::tools::parallel;
use crate::tools::what_if::{self, SHIPPED, WhatIf, WhatIfStats};
use muster_checker::page::Page;
use std::path::Path;
use std::sync::Arc;

/// The name and the text of the file or the shipped scenario.
pub(super) fn text_of(args: &Args) -> Result<(&str, String), Failure> {
    let names = || SHIPPED.map(|(name, _)| name).join(", ");
    let [word] = &args.words[..] else {
        return Err(format!("name one file, or one of {}", names()).into());
    };
    let text = match SHIPPED
        .iter()
        .find(|(name, _)| name == word && !Path::new(word).is_file())
    {
        Some((_, text)) => (*text).to_owned(),
        None => what_if::read_text(Path::new(word))
            .map_err(|e| Failure::File(format!("{e}. Shipped scenarios: {}", names())))?,
    };
    Ok((word, text))
}

pub(super) fn parse(name: &str, text: &str) -> Result<WhatIf, Failure> {
    let directory = Path::new(name).parent().unwrap_or(Path::new(""));
    WhatIf::parse(text, directory).map_err(|rule| Failure::File(format!("{name}: {rule}")))
}

/// Runs a file or a shipped scenario, and prints the distributions.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let (word, text) = text_of(args)?;
    if args.has("print") {
        terminal::print(text.trim_end());
        return Ok(Exit::Success);
    }
    let story = Arc::new(parse(word, &text)?);
    if let Some(aimed) = story.aimed.first() {
        let (fault, role) = (aimed.fault.word(), aimed.role.word());
        return Err(Failure::File(format!(
            "{word}: the fault \"{fault} {role}\" needs a program: run the file with `serve` or `check client`"
        )));
    }

    let (json, seeds) = (
        json_of(args)?,
        args.seeds("seeds")?.unwrap_or(0..story.seeds),
    );
    let (mut figures, mut page) = (WhatIfStats::new(&story), None);
    let html = page_path(args)?;
    terminal::catch_interrupt();
    let simulate = |seed| what_if::simulate(&story, seed, html.is_some() && seed == seeds.start);
    parallel::each(
        seeds.clone(),
        jobs_of(args)?,
        simulate,
        |seed, (measured, drawn)| {
            page = page.take().or(drawn);
            figures.add(seed, measured);
            terminal::progress(&[format!(
                "{} of {} seeds",
                seed + 1 - seeds.start,
                seeds.end - seeds.start
            )]);
            terminal::should_continue()
        },
    );
    terminal::print(if json {
        figures.json().to_string()
    } else {
        format!("{}\n\n{}", figures.table(), figures.verdict())
    });
    if let Some((path, page)) = html.zip(page) {
        let title = format!(
            "{word}: {}",
            if figures.is_as_expected() {
                "passed"
            } else {
                "FAILED"
            }
        );
        write_page(
            path,
            &Page {
                title,
                text: format!("{}\n\n{}", figures.table(), page.text),
                ..page
            },
        )?;
    }
    Ok(Exit::of(figures.is_as_expected()))
}
