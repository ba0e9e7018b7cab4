//! `cargo sim planted`: a judge that never finds anything is worth nothing.

use super::args::Args;
use super::choice::{jobs_of, json_of, out_of, planted_of};
use super::run::keep_if_wrong;
use super::{Ending, Failure, terminal};
use crate::parallel;
use crate::planted::{ALL, Planted};
use crate::report::Report;
use crate::scenario::Scenario;
use crate::words::Words;
use serde_json::json;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/planted.md");
const HEAD: &str = "# Planted faults

Each of these bugs can be switched on in the [simulator](simulator.md), to show that it is noticed. `cargo sim -- planted`
writes this page. It plays seeds from 0 until the invariant notices, and fails if that takes more than are allowed.
Where kinds of faults are named, runs draw only those.

A *kept plan* stands where drawn plans bring the case about too seldom: `cargo sim -- regressions` plays it.

| planted | what is wrong | scenario | noticed by | seeds needed | allowed |
|---|---|---|---|---|---|
";

/// Plays every planted fault, or the one asked for, until it is noticed. With `--seeds` it plays all of those.
pub fn run(args: &Args) -> Result<Ending, Failure> {
    let (jobs, json, seeds, one) = (jobs_of(args)?, json_of(args)?, args.seeds("seeds")?, planted_of(args)?);
    let (mut page, mut are_all_caught) = (HEAD.to_owned(), true);
    terminal::catch_interrupt();
    for planted in one.map_or(ALL, std::slice::from_ref) {
        let (name, scenario) = (planted.name, Scenario::find(planted.scenario)?.planting(planted));
        let (mut caught, mut played, mut by) = (Vec::new(), 0u64, None);
        let note = |seed, mut report: Report| {
            played += 1;
            if let Some(id) = planted.catch(&report).map(|violation| violation.id) {
                keep_if_wrong(&mut report, &out_of(args));
                by.get_or_insert(id);
                caught.push(seed);
            }
            terminal::progress(&[format!("{name}: {played} runs")]);
            terminal::goes_on() && (caught.is_empty() || seeds.is_some())
        };
        let given = seeds.clone().filter(|_| planted.seeds > 0 || one.is_some());
        parallel::each(given.unwrap_or(0..planted.seeds), jobs, |seed| scenario.play(seed), note);
        if !terminal::goes_on() {
            terminal::progress(&[]);
            return Ok(Ending::of(are_all_caught));
        }
        let enough = played == 0 || !caught.is_empty();
        are_all_caught &= enough;
        page += &row(planted, by, played);
        terminal::print(match by {
            _ if json => {
                json!({"planted": name, "played": played, "caught": caught, "needed": played.min(1), "enough": enough}).to_string()
            }
            Some(by) => format!("{name}: caught in {} of {played} runs by {by}; seeds {caught:?}", caught.len()),
            None if enough => format!("{name}: has a kept plan, which `regressions` plays"),
            None => format!("{name}: MISSED in {played} runs"),
        });
    }
    if one.is_none() && seeds.is_none() {
        let path = args.text("page").unwrap_or(PAGE);
        std::fs::write(path, page).map_err(|e| Failure::File(format!("cannot write {path}: {e}; --page names another file")))?;
        eprintln!("the table is in {path}");
    }
    Ok(Ending::of(are_all_caught))
}

fn row(planted: &Planted, by: Option<&str>, played: u64) -> String {
    let kinds = planted.slant.map(|slant| format!(": {}", slant.kinds.to_vec().words().replace(',', ", "))).unwrap_or_default();
    let seeds = match by {
        Some(_) => format!("{played} | {}", planted.seeds),
        None if played == 0 => "kept plan |".to_owned(),
        None => format!("**missed** | {}", planted.seeds),
    };
    format!("| `{}` | {} | {}{kinds} | {} | {seeds} |\n", planted.name, planted.about, planted.scenario, by.unwrap_or(planted.caught_by[0]))
}
