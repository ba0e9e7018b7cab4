//! The example programs in the docs, run against real agents. An example whose language or library is not installed is
//! skipped.
#![allow(clippy::disallowed_methods, reason = "a test of real processes")]

use test_support::skip;

use skip::{has, has_programs, skip};
use std::fs::{self};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use test_support::agent::{AgentLauncher, AgentProcess};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// Timeout for operations that take a second on an idle host.
const LONG: Duration = Duration::from_secs(40);

/// The first block of this language in a page below `docs/`.
fn block(page: &str, language: &str) -> String {
    let text = fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("docs")
            .join(page),
    )
    .expect("the page is there");
    let (_, rest) = text
        .split_once(&format!("```{language}\n"))
        .unwrap_or_else(|| panic!("{page} shows no {language}"));
    rest.split_once("```").expect("the block ends").0.to_owned()
}

/// A command's output, or the details of its failure.
fn printed(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    let (out, errors) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    if output.status.success() {
        Ok(out.into_owned())
    } else {
        Err(format!("{command:?}: {}\n{out}{errors}", output.status))
    }
}

fn probe(program: &str, args: &[&str]) -> Option<String> {
    printed(Command::new(program).args(args)).ok()
}

/// One test's loopback network, directory and optional agent.
struct Site {
    network: String,
    folder: PathBuf,
    agent: Option<AgentProcess>,
}

impl Site {
    /// The networks lie above those of `tests/process/`.
    fn new() -> Site {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = std::process::id() * 8 + NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("examples-{number}"));
        fs::create_dir_all(&folder).expect("a folder");
        Site {
            network: format!("127.{}.{}", number / 250 % 30 + 220, number % 250 + 1),
            folder,
            agent: None,
        }
    }

    /// An agent with two instances of `web`, and a file with the lookup in this language, which queries that agent.
    fn with_lookup(language: &str, file: &str) -> Site {
        let mut site = Site::new();
        let address = format!("{}.1", site.network);
        let program = block("use/dns.md", language);
        assert!(
            program.contains("127.0.0.1"),
            "the lookup names no agent:\n{program}"
        );
        fs::write(
            site.folder.join(file),
            program.replace("127.0.0.1", &address),
        )
        .expect("written");
        let services = r#"services = [{ id = "a", name = "web", port = 8080 }, { id = "b", name = "web", port = 8081 }]"#;
        let flags = [
            "-dev", "-node=n1", "-bind", &address, "-client", &address, "-hcl", services,
        ];
        let launcher = AgentLauncher::through(site.command(MUSTER)).flags(flags);
        site.agent = Some(launcher.log_to(&site.folder.join("agent.log")).start());
        site
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.folder);
        command
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.agent = None;
        if !std::thread::panicking() {
            // Leftovers under the target directory are harmless.
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

/// Retries while the agent starts, and when a query times out on a busy host.
fn assert_finds_both(lookup: &mut Command) {
    let end = Instant::now() + LONG;
    loop {
        // Node leaves out the dot at the end of a name.
        let answer =
            printed(lookup).map_or_else(|failure| failure, |answer| answer.replace(". ", " "));
        let mut lines: Vec<&str> = answer.lines().collect();
        lines.sort_unstable();
        if lines == ["n1.node.dc1.consul 8080", "n1.node.dc1.consul 8081"] {
            return;
        }
        assert!(Instant::now() < end, "{lookup:?} printed:\n{answer}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn assert_interpreted(language: &str, interpreter: &str, file: &str) {
    let site = Site::with_lookup(language, file);
    assert_finds_both(site.command(interpreter).arg(file));
}

#[test]
fn the_shell_finds_a_service() {
    if has_programs(&["dig"]) {
        assert_interpreted("bash", "sh", "srv.sh");
    }
}

#[test]
fn python_finds_a_service() {
    let able = |python: &&str| probe(python, &["-c", "from dns.resolver import resolve"]).is_some();
    match ["python3", "/usr/bin/python3"].into_iter().find(able) {
        Some(python) => assert_interpreted("python", python, "srv.py"),
        None => skip("Python with dnspython 2 is not installed"),
    }
}

#[test]
fn node_finds_a_service() {
    if has(
        "Node 16 or newer",
        "node -e \"require('node:dns/promises')\"",
    ) {
        assert_interpreted("javascript", "node", "srv.mjs");
    }
}

#[test]
fn java_finds_a_service() {
    if has(
        "Java with its compiler",
        "java --list-modules | grep -q jdk.compiler",
    ) {
        assert_interpreted("java", "java", "Srv.java");
    }
}

#[test]
fn go_finds_a_service() {
    if !has_programs(&["go"]) {
        return;
    }
    let site = Site::with_lookup("go", "srv.go");
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("go-cache");
    printed(
        site.command("go")
            .args(["build", "srv.go"])
            .env("GOCACHE", cache),
    )
    .expect("it compiles");
    assert_finds_both(&mut site.command(site.folder.join("srv")));
}

/// Built with the `hickory-proto` that cargo has put beside this test. Those of other compilers or versions may lie
/// there too, so one that fits is enough.
#[test]
fn rust_finds_a_service() {
    let built = std::env::current_exe()
        .expect("the test's path")
        .with_file_name("");
    let names = fs::read_dir(&built)
        .expect("a folder")
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let libraries: Vec<String> = names
        .filter(|name| name.starts_with("libhickory_proto-") && name.ends_with(".rlib"))
        .collect();
    assert!(
        !libraries.is_empty(),
        "no hickory-proto in {}",
        built.display()
    );
    let site = Site::with_lookup("rust", "srv.rs");
    let compile = |library: &String| {
        let mut rustc = Command::new("rustc");
        rustc
            .arg("--edition=2024")
            .arg(site.folder.join("srv.rs"))
            .arg("--out-dir")
            .arg(&site.folder);
        rustc.arg(format!("-Ldependency={}", built.display()));
        printed(rustc.arg(format!(
            "--extern=hickory_proto={}",
            built.join(library).display()
        )))
    };
    let failures: Vec<String> = libraries
        .iter()
        .map_while(|library| compile(library).err())
        .collect();
    assert!(failures.len() < libraries.len(), "{}", failures.concat());
    assert_finds_both(&mut site.command(site.folder.join("srv")));
}

fn curl_version() -> Option<(u32, u32)> {
    let message = probe("curl", &["--version"])?;
    let mut numbers = message.split([' ', '.']).skip(1);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[test]
#[ignore = "long tier"]
fn the_script_of_three_reads_prints_what_its_page_shows_and_leaves_nothing() {
    if probe("bash", &["--version"]).is_none() || curl_version() < Some((7, 84)) {
        return skip("bash with curl 7.84 or newer is not installed");
    }
    let site = Site::new();
    let path = format!(
        "{}:{}",
        Path::new(MUSTER).with_file_name("").display(),
        std::env::var("PATH").expect("a PATH")
    );
    let scratch = site.folder.join("scratch");
    fs::create_dir_all(&scratch).expect("a folder");
    fs::write(site.folder.join("reads"), block("use/queries.md", "bash")).expect("written");
    let answer = printed(
        site.command("bash")
            .arg("reads")
            .env("PATH", path)
            .env("NET", &site.network)
            .env("TMPDIR", &scratch),
    );
    let answer = answer.unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(
        fs::read_dir(&scratch).expect("a folder").count(),
        0,
        "files are left"
    );
    for host in 1..=3 {
        assert!(
            TcpStream::connect(format!("{}.{host}:8300", site.network)).is_err(),
            "n{host} still runs"
        );
    }
    assert_eq!(answer, block("use/queries.md", "text"));
}
