//! What holds on every node alike: whether sessions sign and encrypt, lockout, listings for
//! anonymous clients.

use std::sync::Arc;

use admin_api::settings::{Demand, Encryption, SettingsChange, SettingsView};
use axum::{Json, extract::State, http::StatusCode};
use holdfast_base::policy::of_records;
use persistence_model::{ClusterOption, ClusterSettings, Command, State as Records};

use super::{Admin, Problem, planned::Draft, policy};

/// The settings with these options.
fn applied(change: &SettingsChange, before: &ClusterSettings) -> ClusterSettings {
    let required = |chosen: Option<Demand>, before: bool| {
        chosen.map_or(before, |demand| demand == Demand::Required)
    };
    ClusterSettings {
        signing_required: required(change.signing, before.signing_required),
        encryption_required: change
            .encryption
            .map_or(before.encryption_required, |it| it == Encryption::Required),
        lockout_threshold: change.lockout_threshold.unwrap_or(before.lockout_threshold),
        lockout_minutes: change.lockout_minutes.unwrap_or(before.lockout_minutes),
        list_anonymously: change.list_anonymously.unwrap_or(before.list_anonymously),
        break_timeout_ms: change.break_timeout_ms.unwrap_or(before.break_timeout_ms),
        comment: change.comment.as_ref().unwrap_or(&before.comment).clone(),
    }
}

fn encryption(records: &Records) -> Encryption {
    if records.settings().encryption_required {
        Encryption::Required
    } else if records.cluster_has(&ClusterOption::EncryptionDesired) {
        Encryption::Desired
    } else {
        Encryption::Offered
    }
}

pub(super) async fn show(State(admin): State<Arc<Admin>>) -> Json<SettingsView> {
    let (net_name, settings) = admin.store.with_state(|state| {
        let net_name = state
            .cluster()
            .map(|cluster| cluster.net_name.clone())
            .unwrap_or_default();
        (net_name, state.settings())
    });
    let fence = admin
        .store
        .with_state(|state| state.fence_settings().cloned());
    let fence = fence.unwrap_or_default();
    Json(SettingsView {
        net_name,
        policy: admin.store.with_state(of_records),
        fence: fence.levels,
        fence_timeout_ms: fence.timeout_ms,
        signing: Demand::of(settings.signing_required),
        encryption: admin.store.with_state(encryption),
        lockout_threshold: settings.lockout_threshold,
        lockout_minutes: settings.lockout_minutes,
        list_anonymously: settings.list_anonymously,
        break_timeout_ms: settings.break_timeout_ms,
        comment: settings.comment,
    })
}

/// Adds a change of settings to a draft.
pub(super) fn plan(draft: &mut Draft, change: &SettingsChange) -> Result<(), Problem> {
    let fence = super::fence::command_for(&draft.records, change)?;
    let further = policy::commands(&change.policy, &draft.records);
    let further = further.map_err(|because| Problem::new(StatusCode::BAD_REQUEST, because))?;
    // `required` overrides the option, and leaves it alone so that no step is weaker than both ends.
    let chosen = change.encryption.filter(|it| *it != Encryption::Required);
    let option = ClusterOption::EncryptionDesired;
    if let Some(is_desired) = chosen.map(|it| it == Encryption::Desired)
        && is_desired != draft.records.cluster_has(&option)
    {
        draft.run(Command::ClusterOptionSet(option, is_desired))?;
    }
    let before = draft.records.settings();
    draft.run(Command::ClusterSet {
        settings: applied(change, &before),
        instead_of: Box::new(before),
    })?;
    fence
        .into_iter()
        .chain(further)
        .try_for_each(|command| draft.run(command).map(drop))
}

#[cfg(test)]
mod tests {
    use admin_api::settings::OPTION_NAMES;

    use super::*;

    #[test]
    fn options_by_name() {
        let mut change = SettingsChange::default();
        for (name, value) in OPTION_NAMES.into_iter().zip([
            "offered",
            "Required",
            "5",
            "30",
            "on",
            "9000",
            " Of Us ",
            "Ceph, ipmi",
            "9000",
            "SMB3_00",
            "AES-256-GCM",
            "off",
            "ann",
            "on",
            "rfc2307",
            "refuse",
            "on",
            "1G",
            "on",
            "off",
            "4443",
            "Issuer: Laptops",
            "issuer:Lost",
            "off",
            "Fence",
        ]) {
            change.set(name, value).unwrap();
        }
        let settings = applied(&change, &ClusterSettings::default());
        let expected = ClusterSettings {
            signing_required: false,
            encryption_required: true,
            lockout_threshold: 5,
            lockout_minutes: 30,
            list_anonymously: true,
            break_timeout_ms: 9000,
            comment: "Of Us".to_owned(),
        };
        assert_eq!(settings, expected);
        assert_eq!(
            change.fence,
            Some(vec!["ceph".to_owned(), "ipmi".to_owned()])
        );
        assert_eq!(
            applied(&SettingsChange::default(), &expected),
            expected,
            "what is left out stays"
        );
        for (name, value, hint) in [
            ("signing", "on", "signing=required"),
            ("signing", "desired", "signing=offered"),
            ("encryption", "on", "desired"),
            ("lockout-minutes", "-1", "NUMBER"),
            ("list-anonymously", "2", "=on"),
            ("x", "1", "signing, "),
        ] {
            let error = change.set(name, value).unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
        }
        // Every option has a field and every field an option.
        let fields = serde_json::to_value(&change).unwrap();
        let names: Vec<String> = OPTION_NAMES
            .iter()
            .map(|name| name.replace('-', "_"))
            .collect();
        let (mut fields, mut sorted): (Vec<&String>, Vec<&String>) = (
            fields.as_object().unwrap().keys().collect(),
            names.iter().collect(),
        );
        fields.sort();
        sorted.sort();
        assert_eq!(fields, sorted);
    }
}
