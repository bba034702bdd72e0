//! One line of the audit log, and the redaction of secrets in it.

use admin_api::audit::Entry;
use serde_json::Value;

/// Longest request body in a line, bytes of JSON.
const BODY_BYTES_MAX: usize = 4096;
/// Longest error text in a line.
const ERROR_CHARS_MAX: usize = 1000;
/// Replaces a secret.
const HIDDEN: &str = "(hidden)";
/// Parts of the names of fields that hold secrets.
const SECRET_WORDS: [&str; 6] = ["password", "secret", "token", "hash", "key", "pem"];

/// Shortens body and error to their limits.
pub(super) fn fit(entry: &mut Entry) {
    if entry
        .body
        .as_ref()
        .is_some_and(|body| body.to_string().len() > BODY_BYTES_MAX)
    {
        entry.body = Some(Value::String(format!("(more than {BODY_BYTES_MAX} bytes)")));
    }
    if let Some(error) = &mut entry.error
        && let Some((end, _)) = error.char_indices().nth(ERROR_CHARS_MAX)
    {
        error.truncate(end);
    }
}

/// The body of a request without secrets. Of a body that is not JSON only the length is kept.
#[must_use]
pub fn redacted(body: &[u8]) -> Option<Value> {
    if body.is_empty() {
        return None;
    }
    let Ok(mut value) = serde_json::from_slice(body) else {
        return Some(Value::String(format!("({} bytes, not JSON)", body.len())));
    };
    hide(&mut value);
    Some(value)
}

fn hide(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let name = name.to_lowercase();
                if SECRET_WORDS.iter().any(|word| name.contains(word)) {
                    *value = HIDDEN.into()
                } else {
                    hide(value)
                }
            }
        }
        Value::Array(values) => values.iter_mut().for_each(hide),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
pub(super) mod tests {
    use holdfast_base::clock::time_text;
    use std::time::{Duration, UNIX_EPOCH};

    use admin_api::audit::{AuditResult, Origin};

    use super::*;

    pub(in crate::audit) fn entry(who: &str) -> Entry {
        Entry {
            number: 0,
            time: String::new(),
            node: 0,
            who: who.to_owned(),
            role: Some("operator".to_owned()),
            from: Origin {
                uid: Some(0),
                pid: Some(7),
                ..Origin::default()
            },
            method: "POST".to_owned(),
            route: "/api/v1/users".to_owned(),
            body: None,
            result: AuditResult::Done,
            status: 200,
            error: None,
            left_out: 0,
            objects: Vec::new(),
        }
    }

    #[test]
    fn secrets_are_hidden_wherever_they_stand() {
        let body =
            br#"{"name":"ann","nt_hash":"00ff","more":[{"Password":"x","id":3}],"token":{"a":1}}"#;
        let text = redacted(body).unwrap().to_string();
        for secret in ["00ff", "\"x\"", "\"a\""] {
            assert!(!text.contains(secret), "{text}");
        }
        assert!(text.contains("ann") && text.contains("\"id\":3"), "{text}");
        assert_eq!(redacted(b"password=x"), Some("(10 bytes, not JSON)".into()));
        assert_eq!(redacted(b""), None);
    }

    #[test]
    fn times_have_milliseconds_and_sort_as_texts() {
        let text = |micros| time_text(UNIX_EPOCH + Duration::from_micros(micros));
        assert_eq!(text(1_900_000_000_123_456), "2030-03-17T17:46:40.123Z");
        assert_eq!(text(0), "1970-01-01T00:00:00.000Z");
        assert!(text(1_900_000_000_600_000) < text(1_900_000_000_650_000));
    }

    #[test]
    fn what_is_too_long_is_cut() {
        let mut long = Entry {
            body: Some("x".repeat(5000).into()),
            error: Some("é".repeat(2000)),
            ..entry("ann")
        };
        fit(&mut long);
        assert_eq!(long.error.unwrap().chars().count(), ERROR_CHARS_MAX);
        assert!(long.body.unwrap().to_string().contains("more than"));
    }
}
