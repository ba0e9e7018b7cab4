use super::{MAX_PAGE_BYTES, Page};
use crate::Recording;
use serde_json::Value;
use std::process::Command;

/// This many correct operations, with a stale read in the middle.
fn page(operations: usize, value: &str) -> String {
    let write = |n: usize| {
        format!(
            "{0} :invoke :write \"{n}{value}\"\n{0} :ok :write \"{n}{value}\"\n",
            n % 1_000
        )
    };
    let stale = format!(
        ":nemesis :info :start nil\n7 :invoke :read nil\n7 :ok :read \"{}{value}\"\n",
        operations / 2 - 1
    );
    let text: String = (0..operations)
        .map(|n| write(n) + if n == operations / 2 { &stale } else { "" })
        .collect();
    let recording = Recording::parse(&text).unwrap();
    Page::of("made", &recording, &recording.check(Default::default())).html()
}

fn content(html: &str) -> Value {
    serde_json::from_str(
        html.split_once("application/json\">")
            .unwrap()
            .1
            .split_once("</script>")
            .unwrap()
            .0,
    )
    .unwrap()
}

#[test]
fn a_long_history_fits_and_keeps_its_violation_and_its_text_stays_text() {
    let html = page(12_000, &"</script><!--".repeat(20));
    assert!(
        html.len() <= MAX_PAGE_BYTES
            && html.matches("</script>").count() == 2
            && !html.contains("http")
    );
    let content = content(&html);
    let shaded = |shade: &str| {
        content["bars"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|bar| bar[3] == shade)
            .count()
    };
    assert_eq!((shaded("violation"), shaded("involved")), (1, 2));
    assert!(content["summed"].as_u64() > Some(0) && content["faults"][0][2] == "start");
}

const FAULTS: &str = r#"{"client":1,"asked":"s1","key":"k","op":"put","value":"a","invoked":0,"outcome":"unknown","returned":2000}
{"client":2,"asked":"s10","key":"k","op":"get","invoked":9000,"outcome":"ok","returned":9100}
{"fault":"kill s1 (leader)","from":100,"to":3000}
{"fault":"partition s1, s10","from":200,"to":210}
{"fault":"a long description of a short fault at s1","from":8990,"to":9000}
{"fault":"loss","from":300,"to":4000}
{"fault":"delay","from":400}"#;

fn page_with_faults() -> String {
    let recording = Recording::parse(FAULTS).unwrap();
    Page::of("made", &recording, &recording.check(Default::default())).html()
}

#[test]
fn a_fault_is_in_the_lanes_that_it_names_and_a_request_lasts_until_it_is_abandoned() {
    let content = content(&page_with_faults());
    let spans = |shade: &str| {
        let bars = content["bars"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|bar| bar[3] == shade);
        let name = |bar: &Value| {
            content["lanes"][bar[0].as_u64().unwrap() as usize][0]
                .as_str()
                .unwrap()
                .to_owned()
        };
        bars.map(|bar| format!("{} {}..{}", name(bar), bar[1], bar[2]))
            .collect::<std::collections::BTreeSet<_>>()
            .into_iter()
            .collect::<Vec<_>>()
    };
    assert_eq!(
        spans("fault"),
        [
            "s1 100..3000",
            "s1 200..210",
            "s1 8990..9000",
            "s10 200..210"
        ]
    );
    assert_eq!(
        [spans("down"), spans("unknown")],
        [["s1 100..3000"], ["client 1 0..2000"]]
    );
    assert_eq!(content["faults"].as_array().unwrap().len(), 2);
}

/// A script that presses each button, then records the visible range and the violation's pixels in the title.
const VISITOR: &str = r#"<script>
const look = (button) => {
  element(button).click();
  const canvas = element("lanes"), pixels = new Uint32Array(canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data.buffer);
  return [Math.round(to - from), pixels.filter((pixel) => pixel === 0xff5053ef).length];
};
document.title = JSON.stringify(["all", "zoom-in", "jump"].map(look));
</script>"#;

/// The title of a page after a browser has run its scripts; `None` without a browser.
fn title_in_browser(name: &str, html: String) -> Option<String> {
    let chromium = test_support::skip::program(&["chromium"])?;
    let folder = std::env::temp_dir().join(format!("muster-page-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("page.html"), html).unwrap();
    let is_root = std::fs::metadata("/proc/self")
        .is_ok_and(|it| std::os::unix::fs::MetadataExt::uid(&it) == 0);
    let mut browser = Command::new(chromium);
    browser.args([
        "--headless",
        "--disable-gpu",
        "--no-first-run",
        "--disable-background-networking",
        "--disable-component-update",
    ]);
    browser
        .args([
            "--disable-quic",
            "--disable-sync",
            "--window-size=1200,800",
            "--dump-dom",
        ])
        .args(is_root.then_some("--no-sandbox"));
    let opened = browser
        .arg(format!(
            "--user-data-dir={}",
            folder.join("profile").display()
        ))
        .arg(folder.join("page.html"))
        .output();
    let _ = std::fs::remove_dir_all(&folder);
    let opened = opened.expect("chromium runs");
    let dom = String::from_utf8_lossy(&opened.stdout);
    let title = dom
        .split_once("<title>")
        .and_then(|(_, rest)| rest.split_once("</title>"))
        .unwrap_or_else(|| panic!("{opened:?}"))
        .0;
    Some(title.to_owned())
}

#[test]
fn a_browser_draws_faults_apart_from_each_other() {
    let script = r#"<script>document.title = JSON.stringify(drawn.filter((it) => it[4]().startsWith("fault")).map((it) => it.slice(0, 4)))</script>"#;
    let Some(title) = title_in_browser("faults", page_with_faults() + script) else {
        return;
    };
    let boxes: Vec<[f64; 4]> = serde_json::from_str(&title).unwrap_or_else(|_| panic!("{title}"));
    let meet =
        |a: &[f64; 4], b: &[f64; 4]| a[0] < b[2] && b[0] < a[2] && a[1] < b[3] && b[1] < a[3];
    assert!(
        boxes.len() == 6
            && boxes
                .iter()
                .all(|one| boxes.iter().filter(|other| meet(one, other)).count() == 1),
        "{title}"
    );
}

#[test]
fn a_browser_draws_it_zooms_and_jumps_to_the_violation() {
    let Some(title) = title_in_browser("jump", page(200, "") + VISITOR) else {
        return;
    };
    let [all, nearer, violation]: [(u64, u64); 3] =
        serde_json::from_str(&title).unwrap_or_else(|_| panic!("{title}"));
    assert!(
        all.0 > 400 && nearer.0.abs_diff(all.0 / 2) <= 1 && violation.0 < 20,
        "{title}"
    );
    assert!(violation.1 > 500 && violation.1 > 10 * all.1, "{title}");
}
