//! `holdfast setup --if-missing` on a machine that has been set up.

use admin_api::{routes::GetStatus, status::Status};
use holdfast_base::{
    config::Config,
    data::identity,
    exit::{CANNOT_CREATE, Failure},
};
use holdfast_cli::command::output::{say_exists, say_json};

use super::{
    Membership, Progress, SetUp, SetupArgs, kept_config,
    service::{connection, start_service, wait_until_it_serves},
};

/// Tells whether the command is such a repetition.
#[must_use]
pub fn applies(args: &SetupArgs) -> bool {
    let is_set_up = |config: Config| {
        identity::exists(&config.data_dir) && Progress::left_in(&config.data_dir).is_none()
    };
    args.if_missing && Config::read(&args.at.config).is_ok_and(is_set_up)
}

/// Starts the service if it does not run, and reports the node.
///
/// # Errors
/// The arguments describe another node or cluster, or the service does not start.
pub async fn run(args: &SetupArgs) -> Result<(), Failure> {
    let config = kept_config(args)?;
    if !args.no_start && start_service(&args.at.config).await? {
        wait_until_it_serves(&config).await?;
    }
    let status: Option<Status> = connection(&config).call(GetStatus).await.ok();
    if let (Some(status), Some(wanted)) = (&status, &args.net_name)
        && status.serving
        && !status.net_name.eq_ignore_ascii_case(wanted)
    {
        let because = format!(
            "this machine is a node of {}, not of {wanted}: check --net-name",
            status.net_name
        );
        return Err(Failure::new(CANNOT_CREATE, because));
    }
    let own = identity::load(&config.data_dir)?;
    if !args.json {
        say_exists(&format!("node {} ({})", own.node_id, config.name));
        return Ok(());
    }
    let member = &Membership {
        cluster: own.cluster.to_string(),
        node: own.node_id,
        data_dir: config.data_dir,
    };
    let started = status.is_some_and(|status| status.serving);
    let result = SetUp {
        member,
        config: &args.at.config,
        started,
        token: None,
    };
    let mut result = serde_json::to_value(result)
        .map_err(|error| Failure::new(holdfast_base::exit::DATA, error.to_string()))?;
    result["existed"] = true.into();
    say_json(&result)
}
