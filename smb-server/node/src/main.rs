//! The `holdfast` program.

use std::{backtrace::Backtrace, process::ExitCode};

use holdfast::{
    command::{
        self,
        cli::{Cli, Command},
    },
    demo,
    service::daemon,
};
use holdfast_base::{
    config::Config,
    exit::{Failure, USAGE},
    process::{c_allocator, capabilities, logging},
    programs,
};
use holdfast_cli::command::{
    self as api_command,
    args::{InitArgs, JoinArgs, ServeArgs},
    say,
};
use holdfast_network::addresses;

/// Threads for what is neither the SMB service nor the replication.
const WORKERS: usize = 2;

fn main() -> ExitCode {
    let cli = match Cli::from_command_line() {
        Ok(Ok(cli)) => Ok(cli),
        Err(failure) => Err(failure),
        Ok(Err(error)) => {
            // Help and version are not errors.
            let code = if error.use_stderr() { USAGE } else { 0 };
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    match cli
        .and_then(|cli| run(&cli.command))
        .and_then(|()| api_command::finish())
    {
        Ok(()) => {
            logging::flush();
            ExitCode::SUCCESS
        }
        // The command has said it all.
        Err(failure) if failure.message.is_empty() => {
            logging::flush();
            ExitCode::from(failure.code)
        }
        Err(failure) => {
            logging::last_line(&format!("holdfast: {failure}"));
            ExitCode::from(failure.code)
        }
    }
}

fn run(command: &Command) -> Result<(), Failure> {
    match command {
        Command::Demo(args) => block_on(demo::run(args)),
        Command::Init(args) => init(args),
        Command::Join(args) => join(args),
        Command::Serve(args) => serve(args),
        Command::Setup(args) if command::setup::repeated::applies(args) => {
            block_on(command::setup::repeated::run(args))
        }
        Command::Setup(args) => {
            let plan = command::setup::Plan::make(args)?;
            block_on(command::setup::run(args, plan))
        }
        Command::Config(command) => command::config::run(command),
        Command::Doctor(args) => command::doctor::run(args),
        Command::Drill(args) => block_on(command::drill::run(args)),
        Command::Status(args) => api_command::status::status(args),
        Command::Failovers(args) => api_command::failovers::run(args),
        Command::Top(args) => api_command::top::run(args),
        Command::Sessions(args) => api_command::in_use::sessions(args),
        Command::Handles(args) => api_command::in_use::handles(args),
        Command::Locks(args) => api_command::in_use::locks(args),
        Command::Session(command) => api_command::in_use::session(command),
        Command::Handle(command) => api_command::in_use::handle(command),
        Command::Client(command) => api_command::in_use::client(command),
        Command::Witness(command) => api_command::witness::run(command),
        Command::Events(args) => api_command::events::run(args),
        Command::Cluster(command) => api_command::cluster::run(command),
        Command::Domain(command) => api_command::domain::run(command),
        Command::User(command) => api_command::user::run(command),
        Command::Group(command) => api_command::group::run(command),
        Command::Share(command) => api_command::share::run(command),
        Command::Acl(command) => api_command::acl::run(command),
        Command::Storage(command) => api_command::storage::run(command),
        Command::Snapshot(command) => api_command::snapshot::run(command),
        Command::Ip(command) => api_command::ip::run(command),
        Command::Dns(args) => api_command::dns::run(args),
        Command::Node(command) => api_command::node::run(command),
        Command::Backup(args) => command::backup::run(args),
        Command::Restore(args) => block_on(command::backup::restore(args)),
        Command::Store(command) => command::store::run(command),
        Command::Journal(command) => command::journal::run(command),
        Command::Certificate(command) => command::certificate::run(command),
        Command::Authority(command) => command::certificate::authority(command),
        Command::Quic(command) => api_command::quic::run(command),
        Command::Import(command) => api_command::import::run(command),
        Command::Apply(args) => api_command::apply::run(args),
        Command::Export(args) => api_command::apply::export(args),
        Command::Token(args) => api_command::node::token(args),
        Command::Admin(command) => api_command::admin::run(command),
        Command::Audit(args) => api_command::audit::run(args),
        Command::Trace(args) => command::trace::run(args),
        Command::SupportBundle(args) => command::support_bundle::run(args),
        Command::Completions(args) => command::manual::completions(args),
        Command::KeepAddresses(args) => addresses::keep::run(args),
        Command::CephConnection => holdfast_ceph::librados::run(),
        Command::CephProbe => holdfast_ceph::librados::probe(),
        Command::CephRecovery => holdfast_ceph::recovery::process::run(),
        Command::DrbdFencePeer => holdfast_storage::device::fence_peer::run(),
        Command::RunPrograms => programs::helper::run(),
        Command::WatchExit => holdfast_base::process::exit_watcher::run(),
        Command::Manual(args) => command::manual::write(args),
    }
}

fn serve(args: &ServeArgs) -> Result<(), Failure> {
    stop_on_panic();
    programs::helper::start()?;
    smb_backend::run_programs_with(programs::run_blocking);
    capabilities::reduce();
    c_allocator::configure();
    holdfast_base::process::descriptors::exceed_limits(false);
    holdfast_allocator::configure();
    block_on(daemon::serve(args))
}

fn init(args: &InitArgs) -> Result<(), Failure> {
    let config = Config::read(&args.at.config)?;
    let (administrators, users) = command::init::users(args)?;
    let beginning = command::init::Beginning {
        net_name: &args.net_name,
        administrators: &administrators,
        users: &users,
        shares: &args.shares,
    };
    let made = block_on(command::init::run(&config, &beginning))?;
    if args.json {
        return api_command::say_json(&made);
    }
    say(&format!(
        "cluster {} was created; start this node with `holdfast serve`",
        args.net_name
    ));
    Ok(())
}

fn join(args: &JoinArgs) -> Result<(), Failure> {
    let config = Config::read(&args.at.config)?;
    let token = command::join::token(args)?;
    let member = block_on(command::join::run(&config, &token, args.replace))?;
    if args.json {
        return api_command::say_json(&member);
    }
    say(&format!(
        "this is node {} now; start it with `holdfast serve`",
        member.node
    ));
    Ok(())
}

fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    // Few are enough for the admin API and the witness: SMB clients are served on threads of their
    // own.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .enable_all()
        .build();
    let runtime = runtime.map_err(|e| {
        Failure::new(
            holdfast_base::exit::UNAVAILABLE,
            format!("cannot start threads: {e}"),
        )
    })?;
    let result = runtime.block_on(future);
    // A read of standard input may never end; nothing else is left.
    runtime.shutdown_background();
    result
}

/// A broken invariant ends the process: the cluster takes over within milliseconds, while a node
/// that goes on would be guessing.
fn stop_on_panic() {
    // Not the hook that was there: it writes to standard error itself, and would wait for a reader
    // that is stuck.
    std::panic::set_hook(Box::new(|info| {
        tracing::error!(%info, "internal error: this node stops and its clients fail over; report the bug with this line");
        logging::last_line(&format!("holdfast: {info}\n{}", Backtrace::capture()));
        std::process::abort();
    }));
}
