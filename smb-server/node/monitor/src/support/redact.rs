//! Removes from a support bundle all text that may contain an operator's secrets: the arguments and
//! the output of the operator's programs, and quoted lines of the configuration.
//!
//! Never guesses which word is a secret. The journal has messages of earlier versions and
//! configurations, and hooks read secrets from files that the node does not know.

use holdfast_base::process::logging::RECENT_BYTES_MAX;
use holdfast_storage::fence::arguments::HIDDEN;
use serde_json::Value;

use super::files::Files;

/// Foreign text starts after the second of these texts, where that follows the first in a line.
const MARKS: [(&str, &str); 9] = [
    ("event hook ", " output="),
    ("event hook ", "\"output\":"),
    // Fence programs.
    (" failed with exit code ", ": "),
    (" failed with signal ", ": "),
    // Snapshot and quota programs, and `mount`.
    (" exit status: ", ": "),
    (" signal: ", ": "),
    // Errors in the configuration.
    (" | ", ""),
    ("invalid type: ", ""),
    ("unknown variant ", ""),
];

/// Redacts every file. Redacting twice does no harm.
pub fn redact(files: &mut Files) {
    for (name, text) in files {
        let redacted = match name.rsplit('/').next().unwrap_or_default() {
            "holdfast.toml" => configuration(text),
            // These have only settings and numbers, and must stay valid.
            "export.toml" | "metrics.txt" => continue,
            name if name.ends_with(".json") => serde_json::from_str(text).ok().map(|mut value| {
                json(&mut value);
                format!("{value:#}\n")
            }),
            // A log that was cut starts inside a line, whose mark may be gone.
            _ if text.len() >= RECENT_BYTES_MAX => text.split_once('\n').map(|it| lines(it.1)),
            _ => Some(lines(text)),
        };
        *text = redacted.unwrap_or_else(|| HIDDEN.to_owned());
    }
}

fn configuration(text: &str) -> Option<String> {
    let mut all: toml::Table = text.parse().ok()?;
    let takeover = all.get_mut("takeover");
    if let Some(arguments) = takeover.and_then(|it| it.get_mut("fence")?.get_mut("args")) {
        arguments.as_array_mut()?.fill(HIDDEN.into());
    }
    toml::to_string_pretty(&all).ok()
}

fn json(value: &mut Value) {
    match value {
        Value::String(text) => *text = lines(text),
        Value::Array(values) => values.iter_mut().for_each(json),
        Value::Object(fields) => fields.values_mut().for_each(json),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn lines(text: &str) -> String {
    let lines = text.split('\n').map(|line| {
        let starts = MARKS.iter().filter_map(|(first, second)| {
            let (_, foreign) = line.split_once(first)?.1.split_once(second)?;
            Some(line.len() - foreign.len())
        });
        starts.min().map_or_else(
            || line.to_owned(),
            |start| [&line[..start], HIDDEN].concat(),
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::config::Config;

    fn redacted(name: &str, text: &str) -> String {
        assert!(text.contains("s3cret"), "{text}");
        let mut files = Files::from([(name.to_owned(), text.to_owned())]);
        redact(&mut files);
        assert!(!files[name].contains("s3cret"), "{files:?}");
        files[name].clone()
    }

    #[test]
    fn messages_of_released_versions_lose_only_the_foreign_text() {
        for kept in [
            r#"WARN event hook failed: exit status: 1 hook="chat" event="nodes" output="#,
            r#"{"message":"event hook succeeded","hook":"chat","output":"#,
            "/sbin/fence failed with exit code 2: ",
            "/sbin/fence failed with signal 9: ",
            "/sbin/snap create /srv: exit status: 1: ",
        ] {
            let (line, expected) = (format!("{kept}\"s3cret: no\""), format!("{kept}{HIDDEN}"));
            let log = redacted("node-1/journal.txt", &format!("a\n{line}\nb\n"));
            assert_eq!(log, format!("a\n{expected}\nb\n"));
            let status = |text: &str| format!("{:#}\n", serde_json::json!({"nodes": [text, 1]}));
            assert_eq!(redacted("status.json", &status(&line)), status(&expected));
        }
        redacted(
            "log.txt",
            &format!("s3cret{}", "\n".repeat(RECENT_BYTES_MAX)),
        );
    }

    #[test]
    fn a_configuration_and_its_errors_lose_the_arguments() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for arguments in [r#"["-P", "s3cret" "off"]"#, r#""-P s3cret""#] {
            let text = format!("[takeover.fence]\nkind = \"command\"\nargs = {arguments}\n");
            redacted("holdfast.toml", &text);
            std::fs::write(&file, text).unwrap();
            redacted(
                "missing.txt",
                &Config::read(file.path()).unwrap_err().message,
            );
        }
        let valid = "[takeover.fence]\nprogram = '/sbin/fence'\nargs = ['s3cret']";
        assert!(redacted("node-2/holdfast.toml", valid).contains("/sbin/fence"));
    }
}
