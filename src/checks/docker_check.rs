//! Docker checks: a command run in a container through the Docker API.

use super::script::{captured, status_of};
use super::{ProbeSetting, RunLimits, critical};
use crate::docker::{Exec, execute};
use muster_health::CheckResult;
use muster_runtime::{OutputTail, Runtime, timeout};

/// Runs a command in a container. After a timeout it keeps running there, because an exec cannot be stopped.
pub async fn run<R: Runtime>(
    exec: Exec<'_>,
    bounds: RunLimits,
    setting: &ProbeSetting,
) -> CheckResult {
    let mut output = OutputTail::new(bounds.output);
    match timeout::<R, _>(
        bounds.timeout,
        execute::<R>(&setting.docker, exec, &mut output),
    )
    .await
    {
        Ok(Ok(code)) => CheckResult {
            status: status_of(code),
            output: captured(&output),
        },
        Ok(Err(cause)) => critical(cause.to_string()),
        Err(_) => super::script::timed_out(bounds, &output),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::seconds;
    use super::super::{ProbeSetting, run};
    use muster_health::CheckResult;
    use muster_model::{CheckStatus, Probe};
    use muster_runtime::{Runtime, tokio::Tokio};
    use std::path::PathBuf;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    /// Runs a check against an engine that sends `answers`, one per connection. Also returns the requests.
    fn against(test: &str, answers: &[&str]) -> (CheckResult, Vec<String>) {
        let path: PathBuf =
            std::env::temp_dir().join(format!("muster-docker-{test}-{}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let answers: Vec<String> = answers.iter().map(|answer| (*answer).to_owned()).collect();
        let done = Tokio::block_on(async {
            let listener = UnixListener::bind(&path).expect("binds");
            let engine = Tokio::spawn(async move {
                let mut asked = Vec::new();
                for answer in answers {
                    let (mut stream, _) = listener.accept().await.expect("accepts");
                    let mut request = vec![0; 4096];
                    let n = stream.read(&mut request).await.expect("reads");
                    asked.push(String::from_utf8_lossy(&request[..n]).into_owned());
                    stream.write_all(answer.as_bytes()).await.expect("writes");
                }
                asked
            });
            let setting = ProbeSetting {
                docker: path.clone(),
                ..ProbeSetting::default()
            };
            let probe = Probe::Docker {
                container: "web/1".into(),
                shell: "/bin/sh".into(),
                args: vec!["check".into(), "it is well".into()],
            };
            let verdict = run::<Tokio>(&probe, seconds(10), 4096, &setting).await;
            (verdict, engine.await.expect("serves"))
        });
        std::fs::remove_file(&path).expect("removes");
        done
    }

    fn answer(status: &str, body: &str) -> String {
        format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }

    #[test]
    fn the_exit_code_of_an_exec_decides_and_its_outputs_are_kept() {
        let started = "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n\u{1}\0\0\0\0\0\0\u{3}out\u{2}\0\0\0\0\0\0\u{4} err";
        for (code, status) in [
            (0, CheckStatus::Passing),
            (1, CheckStatus::Warning),
            (127, CheckStatus::Critical),
        ] {
            let inspected = answer(
                "200 OK",
                &format!(r#"{{"ID":"abc","Running":false,"ExitCode":{code}}}"#),
            );
            let name = format!("exit-{code}");
            let (verdict, asked) = against(
                &name,
                &[
                    &answer("201 Created", r#"{"Id":"abc"}"#),
                    started,
                    &inspected,
                ],
            );
            assert_eq!(
                (verdict.status, verdict.output.as_str()),
                (status, "out err")
            );
            assert!(
                asked[0].starts_with("POST /containers/web%2F1/exec HTTP/1.1\r\n"),
                "{}",
                asked[0]
            );
            assert!(
                asked[0].contains(r#""Cmd":["check","it is well"]"#),
                "{}",
                asked[0]
            );
            assert!(
                asked[1].starts_with("POST /exec/abc/start HTTP/1.1\r\n")
                    && asked[2].starts_with("GET /exec/abc/json HTTP/1.1\r\n")
            );
        }
    }

    #[test]
    fn an_engine_that_refuses_or_is_not_there_is_critical() {
        let (verdict, _) = against(
            "refusal",
            &[&answer(
                "404 Not Found",
                r#"{"message":"No such container: web/1"}"#,
            )],
        );
        let text = "docker: create exec: 404 Not Found: No such container: web/1";
        assert_eq!(
            (verdict.status, verdict.output.as_str()),
            (CheckStatus::Critical, text)
        );
        let (verdict, _) = against("nonsense", &[&answer("201 Created", "hello")]);
        assert_eq!(
            verdict.output,
            "docker: create exec: the engine's answer cannot be read"
        );
        let probe = Probe::Docker {
            container: "web".into(),
            shell: String::new(),
            args: vec!["true".into()],
        };
        let setting = ProbeSetting {
            docker: "/no/such/socket".into(),
            ..ProbeSetting::default()
        };
        let verdict = Tokio::block_on(run::<Tokio>(&probe, seconds(5), 4096, &setting));
        assert_eq!(
            verdict.output,
            "dial unix /no/such/socket: connect: no such file or directory"
        );
    }
}
