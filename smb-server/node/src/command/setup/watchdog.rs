//! Offers the machine's watchdog as the fence of a new node.

use std::{io::IsTerminal as _, path::Path};

use holdfast_base::{
    config::FenceConfig,
    exit::{CONFIG, Failure},
};

use super::{SetupArgs, ask_until};

/// Why this machine's watchdog is no fence.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Unusable {
    #[error("this machine has no watchdog that reports its timeout (see `wdctl`)")]
    Missing,
    #[error("this is a virtual machine, whose watchdog would be paused with it")]
    Virtual,
    #[error("its only watchdog is the kernel's software watchdog, which can hang with the kernel")]
    Software,
    #[error("another program uses the watchdog, such as systemd with RuntimeWatchdogSec")]
    InUse,
}

/// The fence of a new configuration: the watchdog if it was asked for, or accepted at the terminal.
pub(super) fn choose(args: &SetupArgs) -> Result<FenceConfig, Failure> {
    let timeout_s = match timeout_s(Path::new("/")) {
        Ok(timeout_s) => timeout_s,
        Err(because) if args.watchdog => {
            let message = format!(
                "--watchdog: {because}. Choose another fence in docs/operations/fencing.md. Nothing was changed"
            );
            return Err(Failure::new(CONFIG, message));
        }
        Err(_) => return Ok(FenceConfig::None),
    };
    let is_offered = !args.voter_only && std::io::stdin().is_terminal();
    if !(args.watchdog || (is_offered && is_accepted(timeout_s)?)) {
        return Ok(FenceConfig::None);
    }
    Ok(FenceConfig::Watchdog {
        device: "/dev/watchdog0".into(),
        timeout_ms: timeout_s.saturating_mul(1000),
    })
}

fn is_accepted(timeout_s: u64) -> Result<bool, Failure> {
    let question = format!(
        "If this machine hangs or loses its network, its open files wait for an operator. Let its \
         watchdog reset it after {timeout_s} s instead, so that they fail over? (yes/no, empty: no)"
    );
    ask_until(&question, "--watchdog", |text| {
        match text.to_lowercase().as_str() {
            "y" | "yes" => Ok(true),
            "" | "n" | "no" => Ok(false),
            _ => Err("enter yes or no".to_owned()),
        }
    })
}

/// The timeout of the first watchdog. Opens no device, because that would start it.
fn timeout_s(root: &Path) -> Result<u64, Unusable> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).map_err(|_| Unusable::Missing);
    let attribute = |name| read(&format!("sys/class/watchdog/watchdog0/{name}"));
    let timeout = attribute("timeout")?.trim().parse().ok();
    let timeout = timeout.filter(|it| *it > 0).ok_or(Unusable::Missing)?;
    let is_guest = read("proc/cpuinfo")?
        .split_whitespace()
        .any(|it| it == "hypervisor");
    if is_guest || read("sys/hypervisor/type").is_ok() {
        Err(Unusable::Virtual)
    } else if attribute("identity")?.trim() == "Software Watchdog" {
        Err(Unusable::Software)
    } else if attribute("state")?.trim() != "inactive" {
        Err(Unusable::InUse)
    } else {
        Ok(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names and values are those of Linux's Documentation/ABI/testing/sysfs-class-watchdog.
    #[test]
    fn only_a_free_hardware_watchdog_of_a_physical_machine_is_offered() {
        let root = tempfile::tempdir().unwrap();
        let with = |path: &str, text: &str| {
            let file = root.path().join(path);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
            timeout_s(root.path())
        };
        let set = |name, text| with(&format!("sys/class/watchdog/watchdog0/{name}"), text);
        assert_eq!(
            with("proc/cpuinfo", "flags\t: fpu\n"),
            Err(Unusable::Missing)
        );
        assert_eq!(set("timeout", "30\n"), Err(Unusable::Missing));
        assert_eq!(
            set("identity", "Software Watchdog\n"),
            Err(Unusable::Software)
        );
        assert_eq!(set("identity", "iTCO_wdt\n"), Err(Unusable::Missing));
        assert_eq!(set("state", "active\n"), Err(Unusable::InUse));
        assert_eq!(set("state", "inactive\n"), Ok(30));
        let guest = "flags\t: fpu hypervisor\n";
        assert_eq!(with("proc/cpuinfo", guest), Err(Unusable::Virtual));
    }
}
