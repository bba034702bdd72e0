//! The membership in a domain, for operators.

use std::sync::Arc;

use admin_api::{domain::DomainView, routes};
use axum::{Json, extract::State};
use persistence_model::Domain;

use super::{Admin, routing::Routes};

fn view(domain: &Domain) -> DomainView {
    DomainView {
        realm: domain.realm.clone(),
        name: domain.name.as_ref().map(|(name, _)| name.clone()),
        sid: domain.name.as_ref().map(|(_, sid)| sid.to_string()),
        account: domain.account.clone(),
        controller: domain.controller.clone(),
        password_set_unix_s: domain.password_set_unix_s,
        is_renewed: domain.password.is_some(),
        is_renewing: domain.next_password.is_some(),
    }
}

/// What anyone may look at.
pub(super) fn for_viewers() -> Routes {
    Routes::default().on::<routes::GetDomain, _>(show)
}

async fn show(State(admin): State<Arc<Admin>>) -> Json<Option<DomainView>> {
    Json(admin.store.with_state(|state| state.domain().map(view)))
}

#[cfg(feature = "krb5")]
pub(super) use with_kerberos::decisions;

/// Changes of the membership, where this program knows Kerberos.
#[cfg(feature = "krb5")]
mod with_kerberos {
    use admin_api::{
        answer::Done,
        domain::{JoinBody, LeaveBody, LoginBody},
    };
    use axum::http::StatusCode;

    use super::{
        super::{Problem, problem::Answer},
        *,
    };
    use holdfast_domain::membership::{self, DomainError, JoinPlan, Login};

    pub(crate) fn decisions() -> Routes {
        Routes::default()
            .on::<routes::PostDomainJoin, _>(join)
            .on::<routes::PostDomainLeave, _>(leave)
            .on::<routes::PostDomainRotate, _>(rotate)
    }

    impl From<DomainError> for Problem {
        fn from(error: DomainError) -> Self {
            match error {
                DomainError::Store(error) => error.into(),
                DomainError::Refused(_) | DomainError::Rejected(_) => {
                    Self::new(StatusCode::CONFLICT, error.to_string())
                }
                DomainError::Domain(_) => Self::new(StatusCode::BAD_GATEWAY, error.to_string()),
            }
        }
    }

    fn login_of(login: LoginBody) -> Login {
        Login {
            user: login.user,
            password: login.password,
        }
    }

    async fn join(
        State(admin): State<Arc<Admin>>,
        Json(body): Json<JoinBody>,
    ) -> Answer<DomainView> {
        let plan = JoinPlan {
            domain: body.domain,
            account: body.account,
            controller: body.controller,
            unit: body.unit,
            aliases: admin.config.smb.aliases.clone(),
        };
        let bad = |text: &str| Problem::new(StatusCode::BAD_REQUEST, text);
        let domain = match (body.login, body.keytab) {
            (Some(login), None) => membership::join(&admin.store, &plan, &login_of(login)).await?,
            (None, Some(digits)) => {
                let keytab =
                    hex::decode(digits).map_err(|_| bad("the keytab is not hexadecimal"))?;
                membership::join_with_keys(&admin.store, &plan, keytab).await?
            }
            _ => return Err(bad("joining needs either a login or a keytab")),
        };
        Ok(Json(view(&domain)))
    }

    async fn leave(State(admin): State<Arc<Admin>>, Json(body): Json<LeaveBody>) -> Answer<Done> {
        let login = body.login.map(login_of);
        membership::leave(&admin.store, login.as_ref()).await?;
        Ok(Json(Done { done: true }))
    }

    async fn rotate(State(admin): State<Arc<Admin>>) -> Answer<Done> {
        membership::renew(&admin.store).await?;
        Ok(Json(Done { done: true }))
    }
}

/// Changes of the membership: this program was built without Kerberos.
#[cfg(not(feature = "krb5"))]
pub(super) fn decisions() -> Routes {
    use axum::http::StatusCode;

    let refused = || async {
        super::Problem::new(
            StatusCode::NOT_IMPLEMENTED,
            "this node's binary was built without Kerberos; build it without --no-default-features",
        )
    };
    Routes::default()
        .on::<routes::PostDomainJoin, _>(refused)
        .on::<routes::PostDomainLeave, _>(refused)
        .on::<routes::PostDomainRotate, _>(refused)
}
