//! Hides a fence program's arguments in its error message, which reaches the log, events, health
//! findings and hooks. Programs repeat their arguments in usage errors, passwords included.

/// Stands for text that may be secret.
pub const HIDDEN: &str = "<hidden>";
/// A shorter value would match inside most words.
const VALUE_BYTES_MIN: usize = 3;

/// Hides the arguments' values in the program's output, which follows the first colon.
pub(super) fn hide(error: &str, arguments: &[String]) -> String {
    let Some((how, output)) = error.split_once(": ") else {
        return error.to_owned();
    };
    let mut is_hidden = vec![false; output.len()];
    for value in arguments.iter().flat_map(|argument| values(argument)) {
        for (at, _) in output.char_indices() {
            // A long output may have been cut inside the value.
            let length = value.len().min(output.len() - at);
            if length >= VALUE_BYTES_MIN
                && output.as_bytes()[at..].starts_with(&value.as_bytes()[..length])
            {
                is_hidden[at..at + length].fill(true);
            }
        }
    }
    let mut shown = format!("{how}: ");
    for (at, character) in output.char_indices() {
        if !is_hidden[at] {
            shown.push(character);
        } else if !shown.ends_with(HIDDEN) {
            shown.push_str(HIDDEN);
        }
    }
    shown
}

/// The value of an argument. A command line for a shell also has the values of its own options.
fn values(argument: &str) -> Vec<&str> {
    let (mut found, mut follows_option) = (Vec::new(), true);
    for word in std::iter::once(argument).chain(argument.split_whitespace()) {
        found.extend(word.split_once('=').map(|(_, value)| value));
        found.extend(match word.strip_prefix('-') {
            Some(long) if long.starts_with('-') => None,
            Some(short) => short.get(1..),
            None => follows_option.then_some(word),
        });
        follows_option = word.starts_with('-');
    }
    found
        .iter()
        .map(|it| it.trim_matches(['\'', '"', ';']))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_hidden_in_every_form_of_argument() {
        for argument in [
            "--password=sécret",
            "sécret",
            "-Psécret",
            "pw=sécret",
            "ipmitool -P 'sécret' off",
        ] {
            let shown = hide(
                "failed: bad --password sécret, or séc",
                &[argument.to_owned()],
            );
            assert_eq!(
                shown, "failed: bad --password <hidden>, or <hidden>",
                "{argument}"
            );
        }
    }
}
