//! Reads the configuration files and fragments named on the command line, in order.

use super::super::args::{Args, FlagSpec, switch, value};
use muster_config::{ConfigSource, DefaultsProfile, Flag, SourceFormat, Sources, UNREAD_FILES};
use muster_model::decode_text;
use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::path::Path;

/// Maximum size of a configuration file, in bytes.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Flags that name configuration sources rather than set a key.
pub(super) const SOURCE_FLAGS: &[FlagSpec] = &[
    value(
        "config-dir",
        "dir",
        "Load the .json and .hcl files of this directory in lexical order. May be repeated.",
    ),
    value(
        "config-dir-shared",
        "dir",
        "Like -config-dir, but skip the files of other programs with a warning.",
    ),
    value(
        "config-env",
        "name",
        "Load HCL or JSON from this environment variable, if it is set. May be repeated.",
    ),
    value(
        "config-file",
        "file",
        "Load this .json or .hcl file. May be repeated.",
    ),
    value(
        "config-format",
        "json|hcl",
        "Format of all configuration files.",
    )
    .or("by file extension"),
    switch(
        "dev",
        "Run a disposable single-server cluster on loopback, for development.",
    ),
    value(
        "hcl",
        "string",
        "Inline HCL that overrides files and flags. May be repeated.",
    ),
];

/// Reads everything `args` names.
pub(crate) fn read(args: &Args) -> Result<Sources, String> {
    read_with(args, &|name| std::env::var_os(name))
}

/// The same, with `variable` in place of this process's environment.
pub(crate) fn read_with(
    args: &Args,
    variable: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Sources, String> {
    let mut sources = Sources {
        profile: if args.is_on("dev") {
            DefaultsProfile::Dev
        } else {
            DefaultsProfile::Production
        },
        ..Sources::default()
    };
    let format = args
        .value("config-format")
        .map(SourceFormat::parse)
        .transpose()
        .map_err(|e| e.to_string())?;
    for (name, given) in &args.flags {
        match *name {
            "config-file" | "config-dir" => read_path(Path::new(given), format, &mut sources)?,
            "config-dir-shared" => read_shared_dir(Path::new(given), format, &mut sources)?,
            "config-env" => sources.files.extend(read_variable(given, variable(given))?),
            "hcl" => sources.fragments.push(read_fragment(given)?),
            "config-format" | "dev" => {}
            name => {
                let flag =
                    Flag::find(name).expect("the command's flags are these and those of keys");
                sources.flags.push((flag, given.clone()));
            }
        }
    }
    Ok(sources)
}

/// A fragment is decoded like a file, because `-hcl "$(cat FILE)"` passes a byte-order mark on.
fn read_fragment(given: &str) -> Result<String, String> {
    decode_text(given.into()).map_err(|error| format!("failed to read -hcl: {error}"))
}

/// The configuration in an environment variable; `None` if it is unset or empty.
fn read_variable(name: &str, value: Option<OsString>) -> Result<Option<ConfigSource>, String> {
    let Some(value) = value.filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let text = decode_text(value.into_encoded_bytes())
        .map_err(|_| format!("failed to read the variable {name}: not UTF-8"))?;
    Ok(Some(ConfigSource {
        name: name.to_owned(),
        format: SourceFormat::Hcl,
        text,
    }))
}

/// Adds the source that an argument names: a file or directory, or `-` for standard input, parsed as HCL (which
/// includes JSON). `@FILE` is accepted too, as in other commands.
pub(crate) fn read_argument(
    argument: &str,
    format: Option<SourceFormat>,
    sources: &mut Sources,
) -> Result<(), String> {
    if argument == "-" {
        sources.files.push(read_file(
            Path::new("/dev/stdin"),
            format.unwrap_or(SourceFormat::Hcl),
        )?);
        return Ok(());
    }
    let path = Path::new(argument);
    let marked = argument
        .strip_prefix('@')
        .map(Path::new)
        .filter(|file| !path.exists() && file.exists());
    read_path(marked.unwrap_or(path), format, sources)
}

/// Adds the file at `path`, or the `.json` and `.hcl` files of that directory. Other files and subdirectories are
/// skipped and reported.
fn read_path(
    path: &Path,
    format: Option<SourceFormat>,
    sources: &mut Sources,
) -> Result<(), String> {
    let failed = |e: std::io::Error| format!("failed to read {}: {e}", path.display());
    sources.paths.push(path.to_owned());
    if !fs::metadata(path).map_err(failed)?.is_dir() {
        let named =
            format.or_else(|| SourceFormat::of_file(&path.to_string_lossy().to_ascii_lowercase()));
        let rule = || {
            format!(
                "failed to read {}: its name must end in .json or .hcl, or -config-format must be set",
                path.display()
            )
        };
        sources
            .files
            .push(read_file(path, named.ok_or_else(rule)?)?);
        return Ok(());
    }
    let mut paths = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        paths.push(entry.map_err(failed)?.path());
    }
    paths.sort();
    let (mut files, mut dirs) = (Vec::new(), Vec::new());
    for file in paths {
        let named = SourceFormat::of_file(&file.to_string_lossy()).map(|own| format.unwrap_or(own));
        let name = file
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        match named {
            // Kubernetes stores mounted files in directories whose names start with `..`, and symlinks to them.
            _ if file.is_dir() && name.starts_with("..") => {}
            _ if file.is_dir() => dirs.push(name),
            Some(named) => sources.files.push(read_file(&file, named)?),
            None => files.push(name),
        }
    }
    for (names, why) in [
        (files, "names must end in .json or .hcl"),
        (dirs, "subdirectories are not searched"),
    ] {
        if !names.is_empty() {
            sources.skipped.push(format!(
                "{UNREAD_FILES} {}: {}: {why}",
                path.display(),
                names.join(", ")
            ));
        }
    }
    Ok(())
}

/// Adds the files of a directory that other programs use too.
fn read_shared_dir(
    path: &Path,
    format: Option<SourceFormat>,
    sources: &mut Sources,
) -> Result<(), String> {
    let first = sources.files.len();
    read_path(path, format, sources)?;

    for file in sources.files.extract_if(first.., |file| file.is_foreign()) {
        let warning = format!("{} is not read: its keys are not an agent's", file.name);
        sources.skipped.push(warning);
    }
    Ok(())
}

fn read_file(path: &Path, format: SourceFormat) -> Result<ConfigSource, String> {
    let failed = |e: &dyn std::fmt::Display| format!("failed to read {}: {e}", path.display());
    let mut bytes = Vec::new();
    let file = fs::File::open(path).map_err(|e| failed(&e))?;
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|e| failed(&e))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(failed(&format!("longer than {MAX_FILE_BYTES} bytes")));
    }
    let text = decode_text(bytes).map_err(|e| failed(&e))?;
    Ok(ConfigSource {
        name: path.display().to_string(),
        format,
        text,
    })
}

#[cfg(test)]
mod tests {
    use muster_config::{ConfigSource, SourceFormat, Sources};
    use std::fs;
    use std::path::{Path, PathBuf};

    fn read_path(path: &Path, format: Option<SourceFormat>) -> Result<Vec<ConfigSource>, String> {
        let mut sources = Sources::default();
        super::read_argument(path.to_str().unwrap(), format, &mut sources).map(|()| sources.files)
    }

    struct TestDir(PathBuf);

    impl TestDir {
        fn new(name: &str, files: &[(&str, &str)]) -> TestDir {
            let dir = TestDir(
                std::env::temp_dir().join(format!("muster-sources-{}-{name}", std::process::id())),
            );
            fs::create_dir_all(dir.0.join("below.hcl")).unwrap();
            files
                .iter()
                .for_each(|(name, text)| fs::write(dir.0.join(name), text).unwrap());
            dir
        }
    }

    impl Drop for TestDir {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn a_directories_files_are_read_in_the_order_of_their_names() {
        let dir = TestDir::new(
            "order",
            &[
                ("b.hcl", "2"),
                ("a.json", "1"),
                ("README.md", "3"),
                ("c.json~", "4"),
            ],
        );
        let files = read_path(&dir.0, None).unwrap();
        let actual: Vec<_> = files
            .iter()
            .map(|file| (file.text.as_str(), file.format))
            .collect();
        assert_eq!(
            actual,
            [("1", SourceFormat::Json), ("2", SourceFormat::Hcl)]
        );
        let files = read_path(&dir.0, Some(SourceFormat::Hcl)).unwrap();
        assert!(files.iter().all(|file| file.format == SourceFormat::Hcl));
        let mut sources = Sources::default();
        super::read_path(&dir.0, None, &mut sources).unwrap();
        let actual: Vec<&str> = sources
            .skipped
            .iter()
            .filter_map(|text| text.split(": ").nth(1))
            .collect();
        assert_eq!(actual, ["README.md, c.json~", "below.hcl"]);
    }

    #[test]
    fn a_variable_holds_configuration_or_nothing() {
        use std::os::unix::ffi::OsStringExt;
        let read = |value: Option<&[u8]>| {
            super::read_variable(
                "LOCAL",
                value.map(|bytes| std::ffi::OsString::from_vec(bytes.to_vec())),
            )
        };
        assert_eq!((read(None), read(Some(b""))), (Ok(None), Ok(None)));
        let source = read(Some(br#"{"server": true}"#)).unwrap().unwrap();
        assert_eq!(
            (source.name.as_str(), source.text.as_str()),
            ("LOCAL", r#"{"server": true}"#)
        );
        assert_eq!(read(Some(b"\xef\xbb\xbf{}")).unwrap().unwrap().text, "{}");
        assert_eq!(
            read(Some(&[0xff])),
            Err("failed to read the variable LOCAL: not UTF-8".to_owned())
        );
    }

    #[test]
    fn a_file_of_unknown_kind_or_missing_is_refused_by_name() {
        let dir = TestDir::new("kinds", &[("a.conf", ""), ("b.hcl", "x"), ("c.json", "")]);
        let error = read_path(&dir.0.join("a.conf"), None).unwrap_err();
        assert!(
            error.ends_with(
                "a.conf: its name must end in .json or .hcl, or -config-format must be set"
            ),
            "{error}"
        );
        assert_eq!(
            read_path(&dir.0.join("a.conf"), Some(SourceFormat::Json))
                .unwrap()
                .len(),
            1
        );
        let marked = format!("@{}", dir.0.join("c.json").display());
        assert_eq!(read_path(Path::new(&marked), None).unwrap().len(), 1);
        assert!(
            read_path(&dir.0.join("none.hcl"), None)
                .unwrap_err()
                .contains("none.hcl: No such file")
        );
        fs::write(dir.0.join("b.hcl"), [0xff]).unwrap();
        assert!(
            read_path(&dir.0.join("b.hcl"), None)
                .unwrap_err()
                .contains("not UTF-8")
        );
    }
}
