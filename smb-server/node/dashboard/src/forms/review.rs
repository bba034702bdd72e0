//! Sends a form, unless it would undo another operator's change or has consequences that its user
//! has not seen.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use admin_api::changes::{Change, ChangePlan, PLAN};
use axum::http::StatusCode;
use serde_json::Value;

use super::{Form, FormError, Input, Kind, SHOWN, Values};
use crate::{
    Fields,
    api::{Api, Failed},
};

/// A hidden field that identifies the change whose consequences were shown.
const CONFIRMED: &str = "confirmed";

/// After a refusal, `fields` are those to show the form with.
pub(super) async fn send(api: &Api, form: &Form, fields: &mut Fields) -> Result<Value, Failed> {
    let conflict = |text| Failed {
        status: StatusCode::CONFLICT,
        text,
    };
    if let Some(text) = take_current_values(form, fields) {
        return Err(conflict(text));
    }
    let values = Values(fields);
    let body = refuse_emptied(form, &values)
        .and_then(|()| (form.body)(&values))
        .map_err(|error| Failed {
            status: StatusCode::BAD_REQUEST,
            text: error.to_string(),
        })?;
    let plan = match Change::of(form.route, &body) {
        // The request itself reports a refusal, and the audit log has it.
        Some(change) => api.post::<ChangePlan>(PLAN, &change).await.ok(),
        None => None,
    };
    let Some(plan) = plan.filter(|plan| !plan.consequences.is_empty()) else {
        return api.post(form.route, &body).await;
    };
    let mut hasher = DefaultHasher::new();
    (plan.version, body.to_string()).hash(&mut hasher);
    let id = hasher.finish().to_string();
    if fields.insert(CONFIRMED.to_owned(), id.clone()) != Some(id) {
        let (all, button) = (plan.consequences.join("; "), form.button);
        return Err(conflict(format!(
            "With this change, {all}. Select {button} again to make it."
        )));
    }
    let mut answer: Value = api
        .post(&format!("{}?version={}", form.route, plan.version), &body)
        .await?;
    if let Some(Value::Array(warnings)) = answer.get_mut("warnings") {
        warnings.retain(|line| !plan.consequences.iter().any(|shown| line == shown));
    }
    Ok(answer)
}

/// A request that lacks a number keeps the present one, which its user has deleted.
fn refuse_emptied(form: &Form, values: &Values<'_>) -> Result<(), FormError> {
    let is_emptied = |input: &&Input| {
        matches!(input.kind, Kind::Number)
            && !input.value.is_empty()
            && values.optional(input.name).is_none()
    };
    let emptied = form.inputs.iter().find(is_emptied);
    emptied.map_or(Ok(()), |input| Err(FormError::Emptied(input.label)))
}

/// Brings up to date the inputs that were changed elsewhere after the form was shown. Gives a
/// message if its user has edited any of those.
fn take_current_values(form: &Form, fields: &mut Fields) -> Option<String> {
    let mut edited = Vec::new();
    for input in &form.inputs {
        let Some(shown) = fields
            .get_mut(&format!("{SHOWN}{}", input.name))
            .filter(|it| **it != input.value)
        else {
            continue;
        };
        let shown = std::mem::replace(shown, input.value.clone());
        let typed = fields.insert(input.name.to_owned(), input.value.clone());
        let typed = typed.filter(|typed| *typed != shown && *typed != input.value);
        edited.extend(typed.map(|typed| format!("{} (you entered \"{typed}\")", input.label)));
    }
    let edited = Some(edited.join(", ")).filter(|all| !all.is_empty())?;
    Some(format!(
        "Nothing was saved, because another operator has changed {edited}. The form now has the current value: edit it again."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_was_deleted_is_not_kept_silently() {
        let inputs = [
            Input::new("daily", "Daily", Kind::Number).value(&7),
            Input::new("uid", "Uid", Kind::Number),
        ];
        let form = Form::new("", ("", ""), |_| Ok(())).asks(inputs);
        for (typed, is_taken) in [("0", true), ("", false)] {
            let fields = Fields::from([("daily".to_owned(), typed.to_owned())]);
            assert_eq!(refuse_emptied(&form, &Values(&fields)).is_ok(), is_taken);
        }
    }

    #[test]
    fn a_user_whom_another_operator_has_removed_does_not_come_back() {
        let current = Input::new("users", "Valid users", Kind::Text).value(&"ann");
        let form = Form::new("", ("", ""), |_| Ok(())).asks([current]);
        for (typed, is_refused) in [("ann,bob,carl", true), ("ann,bob", false)] {
            let sent = [("was.users", "ann,bob"), ("users", typed)];
            let mut fields =
                Fields::from_iter(sent.map(|(name, value)| (name.to_owned(), value.to_owned())));
            assert_eq!(
                take_current_values(&form, &mut fields).is_some(),
                is_refused
            );
            assert_eq!([&fields["users"], &fields["was.users"]], ["ann"; 2]);
        }
    }
}
