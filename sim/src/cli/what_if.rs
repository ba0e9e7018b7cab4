//! `play`: measures a cluster under faults, over many seeds.

use super::check::{page_path, write_page};
use super::choice::{JobsFlag, JsonFlag, SeedsFlag};
use super::{Exit, Failure, terminal};
use crate::tools::parallel;
use crate::tools::what_if::{self, SHIPPED, WhatIf, WhatIfStats};
use clap::Args;
use muster_checker::page::Page;
use std::path::Path;
use std::sync::Arc;

#[derive(Args)]
pub(super) struct PlayFlags {
    #[arg(value_name = "FILE|NAME", help = format!("A scenario file, or one of {}", shipped_names()))]
    source: String,
    #[command(flatten)]
    seeds: SeedsFlag,
    /// Print the scenario file, as a template for your own.
    #[arg(long)]
    print: bool,
    /// Write an HTML timeline of the first seed.
    #[arg(long, value_name = "FILE")]
    html: Option<String>,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
}

fn shipped_names() -> String {
    SHIPPED.map(|(name, _)| name).join(", ")
}

/// The text of a file or a shipped scenario.
pub(super) fn text_of(word: &str) -> Result<String, Failure> {
    match SHIPPED
        .iter()
        .find(|(name, _)| *name == word && !Path::new(word).is_file())
    {
        Some((_, text)) => Ok((*text).to_owned()),
        None => what_if::read_text(Path::new(word))
            .map_err(|e| Failure::File(format!("{e}. Shipped scenarios: {}", shipped_names()))),
    }
}

pub(super) fn parse(name: &str, text: &str) -> Result<WhatIf, Failure> {
    let directory = Path::new(name).parent().unwrap_or(Path::new(""));
    WhatIf::parse(text, directory).map_err(|rule| Failure::File(format!("{name}: {rule}")))
}

/// Runs a file or a shipped scenario, and prints the distributions.
pub(super) fn run(flags: &PlayFlags) -> Result<Exit, Failure> {
    let word = &flags.source;
    let text = text_of(word)?;
    if flags.print {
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

    let json = flags.format.is_json;
    let seeds = flags.seeds.or(0..story.seeds);
    let (mut figures, mut page) = (WhatIfStats::new(&story), None);
    let html = page_path(flags.html.as_deref(), std::slice::from_ref(word))?;
    terminal::catch_interrupt();
    let simulate = |seed| what_if::simulate(&story, seed, html.is_some() && seed == seeds.start);
    parallel::each(
        seeds.clone(),
        flags.jobs.count(),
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
