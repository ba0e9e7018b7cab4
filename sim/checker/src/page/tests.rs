use super::{MAX_PAGE_BYTES, Page};
use crate::Recording;
use serde_json::Value;
use std::process::Command;

/// This many correct operations, with a stale read in the middle.
fn page(operations: usize, value: &str) -> String {
    let write = |n: usize| format!("{0} :invoke :write \"{n}{value}\"\n{0} :ok :write \"{n}{value}\"\n", n % 1_000);
    let stale = format!(":nemesis :info :start nil\n7 :invoke :read nil\n7 :ok :read \"{}{value}\"\n", operations / 2 - 1);
    let text: String = (0..operations).map(|n| write(n) + if n == operations / 2 { &stale } else { "" }).collect();
    let recording = Recording::parse(&text).unwrap();
    Page::of("made", &recording, &recording.check(Default::default())).html()
}

fn content(html: &str) -> Value {
    serde_json::from_str(html.split_once("application/json\">").unwrap().1.split_once("</script>").unwrap().0).unwrap()
}

#[test]
fn a_long_history_fits_and_keeps_its_violation_and_its_text_stays_text() {
    let html = page(12_000, &"</script><!--".repeat(20));
    assert!(html.len() <= MAX_PAGE_BYTES && html.matches("</script>").count() == 2 && !html.contains("http"));
    let content = content(&html);
    let shaded = |shade: &str| content["bars"].as_array().unwrap().iter().filter(|bar| bar[3] == shade).count();
    assert_eq!((shaded("violation"), shaded("involved")), (1, 2));
    assert!(content["summed"].as_u64() > Some(0) && content["faults"][0][2] == "start");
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

#[test]
fn a_browser_draws_it_zooms_and_jumps_to_the_violation() {
    let Some(chromium) = crate::skip::program(&["chromium"]) else { return };
    let folder = std::env::temp_dir().join(format!("muster-page-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("page.html"), page(200, "") + VISITOR).unwrap();
    let is_root = std::fs::metadata("/proc/self").is_ok_and(|it| std::os::unix::fs::MetadataExt::uid(&it) == 0);
    let mut browser = Command::new(chromium);
    browser.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-component-update"]);
    browser.args(["--disable-quic", "--disable-sync", "--window-size=1200,800", "--dump-dom"]).args(is_root.then_some("--no-sandbox"));
    let opened = browser.arg(format!("--user-data-dir={}", folder.join("profile").display())).arg(folder.join("page.html")).output();
    let _ = std::fs::remove_dir_all(&folder);
    let opened = opened.expect("chromium runs");
    let dom = String::from_utf8_lossy(&opened.stdout);
    let title = dom.split_once("<title>").and_then(|(_, rest)| rest.split_once("</title>")).unwrap_or_else(|| panic!("{opened:?}")).0;
    let [all, nearer, violation]: [(u64, u64); 3] = serde_json::from_str(title).unwrap_or_else(|_| panic!("{title}"));
    assert!(all.0 > 400 && nearer.0.abs_diff(all.0 / 2) <= 1 && violation.0 < 20, "{title}");
    assert!(violation.1 > 500 && violation.1 > 10 * all.1, "{title}");
}
