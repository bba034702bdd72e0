//! `holdfast group`.

use admin_api::{
    answer::Named,
    groups::{GroupRequest, GroupView, MemberRequest},
    routes::{GetGroups, PostGroups, PostGroupsMember, PostGroupsRemove, PostGroupsSet},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::Failure;

use super::{output::say_heading, say, say_json};
use crate::{
    client::AdminClient,
    command::args::{At, LookArgs, NameArgs},
};

/// `group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Add a group
    Add(GroupArgs),
    /// Change a group's comment or gid
    Set(SetArgs),
    /// Remove a group, also from other groups
    Remove(NameArgs),
    /// Add and remove group members
    #[command(subcommand)]
    Member(MemberCommand),
    /// List groups and their members
    List(LookArgs),
}

/// A new group.
#[derive(Debug, Args)]
pub struct GroupArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The name
    pub name: String,
    /// A description
    #[arg(long)]
    pub comment: Option<String>,
    /// The Unix gid
    #[arg(long)]
    pub gid: Option<u32>,
}

/// A group that changes.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").args(["comment", "gid", "no_gid"]).required(true).multiple(true))]
pub struct SetArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The name
    pub name: String,
    /// A description
    #[arg(long)]
    pub comment: Option<String>,
    /// The Unix gid
    #[arg(long)]
    pub gid: Option<u32>,
    /// Remove the Unix gid
    #[arg(long, conflicts_with = "gid")]
    pub no_gid: bool,
}

/// `group member`.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// Add a user or group to a group
    Add(MemberArgs),
    /// Remove a user or group from a group
    Remove(MemberArgs),
}

/// A group and a member.
#[derive(Debug, Args)]
pub struct MemberArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The group
    pub group: String,
    /// A user name, group name or SID
    pub member: String,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::Add(GroupArgs {
            at,
            name,
            comment,
            gid,
        }) => {
            let request = GroupRequest {
                name: name.clone(),
                comment: comment.clone(),
                gid: *gid,
                no_gid: false,
                sid: None,
            };
            AdminClient::of(at)?.change(PostGroups(&request))?;
            say(&format!("added {name}"));
        }
        GroupCommand::Set(SetArgs {
            at,
            name,
            comment,
            gid,
            no_gid,
        }) => {
            let request = GroupRequest {
                name: name.clone(),
                comment: comment.clone(),
                gid: *gid,
                no_gid: *no_gid,
                sid: None,
            };
            AdminClient::of(at)?.change(PostGroupsSet(&request))?;
            say(&format!("changed {name}"));
        }
        GroupCommand::Remove(args) => {
            AdminClient::of(&args.at)?.change(PostGroupsRemove(&Named {
                name: args.name.clone(),
            }))?;
            say(&format!("removed {}", args.name));
        }
        GroupCommand::Member(MemberCommand::Add(args)) => member(args, true)?,
        GroupCommand::Member(MemberCommand::Remove(args)) => member(args, false)?,
        GroupCommand::List(args) => {
            let groups: Vec<GroupView> = AdminClient::of(&args.at)?.call(GetGroups)?;
            if args.json {
                return say_json(&groups);
            }
            say_heading(&[("GROUP", 20), ("SID, COMMENT", 0)]);
            for group in &groups {
                let gid = group
                    .gid
                    .map_or_else(String::new, |gid| format!("   gid {gid}"));
                say(&format!(
                    "{:<20} {}{gid}   {}",
                    group.name, group.sid, group.comment
                ));
                group
                    .members
                    .iter()
                    .for_each(|member| say(&format!("  {member}")));
            }
        }
    }
    Ok(())
}

fn member(args: &MemberArgs, on: bool) -> Result<(), Failure> {
    let MemberArgs { at, group, member } = args;
    let request = MemberRequest {
        group: group.clone(),
        member: member.clone(),
        on,
    };
    AdminClient::of(at)?.change(PostGroupsMember(&request))?;
    say(&if on {
        format!("{member} is a member of {group}")
    } else {
        format!("{member} is no longer a member of {group}")
    });
    Ok(())
}
