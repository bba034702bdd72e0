//! Applies log filters such as `holdfast::fence=debug` to the crate that has the module.

const CRATES: [&str; 7] = [
    "base", "network", "domain", "storage", "monitor", "admin", "cli",
];
/// Modules that log, by their released path and their present path.
const MOVED: [(&str, &str); 2] = [
    (
        "holdfast::admin::listen::tls",
        "holdfast_base::data::server_certificates",
    ),
    (
        "holdfast::service::rpc_logons",
        "holdfast_domain::rpc_logons",
    ),
];

/// Repeats each directive below `holdfast::` for the other crates of the program.
pub(super) fn expand(filter: &str) -> String {
    let mut expanded = filter.to_owned();
    for directive in filter.split(',').map(str::trim) {
        let Some(module) = directive.strip_prefix("holdfast::") else {
            continue;
        };
        expanded.extend(CRATES.map(|name| format!(",holdfast_{name}::{module}")));
        let (target, rest) =
            directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
        let moved = MOVED
            .iter()
            .filter(|(released, _)| released.starts_with(target));
        expanded.extend(moved.map(|(_, present)| format!(",{present}{rest}")));
    }
    expanded
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _};

    #[test]
    fn a_released_filter_selects_the_same_messages() {
        let filter = EnvFilter::new(super::expand(
            "info,holdfast::fence=debug,holdfast::admin=off",
        ));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(target: "holdfast_storage::fence::remount", Level::DEBUG));
            assert!(!enabled!(target: "holdfast_storage::storage", Level::DEBUG));
            assert!(!enabled!(target: "holdfast_base::data::server_certificates", Level::INFO));
        });
    }
}
