//! The results file, from which `scripts/benchmark-docs` generates the manual's tables and the README's chart.

use crate::load::Turn;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// The rows of all parts. A part that runs replaces its own rows against the same peer.
pub struct Results {
    path: PathBuf,
    rows: Vec<Value>,
    part: &'static str,
}

impl Results {
    /// Continues the file, if it exists.
    pub fn open(path: PathBuf) -> Results {
        let rows = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .unwrap_or_else(|error| panic!("{}: {error}", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(error) => panic!("{}: {error}", path.display()),
        };

        println!("| what | Muster | against | its figure | ratio |\n|---|---|---|---|---|");
        Results {
            path,
            rows,
            part: "",
        }
    }

    pub fn begin(&mut self, part: &'static str) {
        self.part = part;
    }

    /// Adds the medians of both sides, and of their ratio in each turn.
    pub fn ratio(&mut self, what: &str, against: &str, turns: impl IntoIterator<Item = [f64; 2]>) {
        let row = self.row(what, against, turns.into_iter().collect());
        self.add(row);
    }

    /// The same for throughput, with the latencies of all turns.
    pub fn loads(&mut self, what: &str, against: &str, turns: &[[&Turn; 2]]) {
        let rates = turns.iter().map(|turn| turn.map(|side| side.rate));
        let mut row = self.row(what, against, rates.collect());

        for (side, name) in ["ours", "theirs"].into_iter().enumerate() {
            let all = turns.iter().flat_map(|turn| &turn[side].latencies);
            let mut millis: Vec<f64> = all.map(|took| took.as_secs_f64() * 1e3).collect();
            row[name]["p50_ms"] = rounded(percentile(&mut millis, 50));
            row[name]["p99_ms"] = rounded(percentile(&mut millis, 99));
        }
        self.add(row);
    }

    /// Adds a figure that is compared with nothing.
    pub fn figure(&mut self, what: &str, figure: f64) {
        let ours = json!({"figure": rounded(figure)});
        self.add(json!({"part": self.part, "what": what, "ours": ours}));
    }

    fn row(&self, what: &str, against: &str, turns: Vec<[f64; 2]>) -> Value {
        let median = |of: fn(&[f64; 2]) -> f64| {
            let mut figures: Vec<f64> = turns.iter().map(of).collect();
            rounded(percentile(&mut figures, 50))
        };

        json!({
            "part": self.part,
            "what": what,
            "against": against,
            "ours": {"figure": median(|turn| turn[0])},
            "theirs": {"figure": median(|turn| turn[1])},
            "ratio": median(|turn| turn[0] / turn[1]),
        })
    }

    /// Saves at once, so that a later part that fails loses nothing.
    fn add(&mut self, row: Value) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let side = |side: &Value| match (side["figure"].as_f64(), side.get("p50_ms")) {
            (Some(rate), Some(p50)) => {
                format!("{rate:.0} (p50 {p50} ms, p99 {} ms)", side["p99_ms"])
            }
            (Some(figure), None) => figure.to_string(),
            (None, _) => String::new(),
        };
        println!(
            "| {} | {} | {} | {} | {} |",
            text(&row["what"]),
            side(&row["ours"]),
            text(&row["against"]),
            side(&row["theirs"]),
            row.get("ratio").map_or_else(String::new, Value::to_string),
        );

        let is_same = |old: &&mut Value| ["what", "against"].iter().all(|it| old[it] == row[it]);
        match self.rows.iter_mut().find(is_same) {
            Some(old) => *old = row,
            None => self.rows.push(row),
        }

        let lines: Vec<String> = self.rows.iter().map(Value::to_string).collect();
        let text = format!("[\n{}\n]\n", lines.join(",\n"));
        fs::write(&self.path, text)
            .unwrap_or_else(|error| panic!("{}: {error}", self.path.display()));
    }
}

fn percentile(figures: &mut [f64], percent: usize) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() * percent / 100]
}

fn rounded(figure: f64) -> Value {
    json!((figure * 100.0).round() / 100.0)
}
