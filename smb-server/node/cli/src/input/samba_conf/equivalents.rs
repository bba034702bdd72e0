//! What it means to leave a setting of Samba's out. Only those that are listed here are harmless.

use super::syntax::{is_demanded, is_no, is_one_of, is_yes, words};

/// Modules whose work is done here without them.
const BUILT_IN: &str =
    "acl_xattr streams_xattr dfs_samba4 default audit extd_audit full_audit catia fruit recycle";
/// Modules that keep no client from any file.
const HARMLESS_MODULES: &str = "aio_fork aio_pthread btrfs ceph_snapshots commit crossrename \
    default_quota dirsort fileid glusterfs_fuse io_uring readahead shadow_copy2 snapper \
    streams_depot time_audit widelinks";
/// Modules with which a path is not one of this machine.
const REMOTE_MODULES: &str = "ceph ceph_new glusterfs";
/// Logging, tuning, printing, NetBIOS and Samba's own files: clients notice none of them.
const WITHOUT_MEANING: &str = "aioreadsize aiowritesize allocationroundupsize binddnsdir cachedirectory \
    clientmaxprotocol clientminprotocol clientntlmv2auth clientsigning clientusespnego clustering cupsoptions \
    deadtime debuglevel debugpid debugtimestamp debuguid disablenetbios disablespoolss dnsproxy domainmaster \
    doscharset getwdcache keepalive largereadwrite loadprinters localmaster lockdir lockdirectory logfile \
    logging loglevel maxlogsize maxopenfiles maxxmit minreceivefilesize multicastdnsregister nameresolveorder \
    ncalrpcdir oslevel pampasswordchange panicaction passdbbackend passwdchat passwdprogram piddirectory \
    preferredmaster printcap printcapname printing privatedir readraw showaddprinterwizard smb2leases \
    socketoptions statedirectory syslog syslogonly unixpasswordsync usesendfile usershareallowguests \
    winsserver winssupport writeraw";
/// They become further options of a share, or settings of the cluster.
const FEATURES: &str = "browseable cscpolicy fruit:timemachine fruit:timemachinemaxsize guestok guestonly \
    hidedotfiles kerneloplocks minprotocol msdfsroot recycle:exclude serverminprotocol \
    serversmb3encryptionalgorithms smb3unixextensions vetofiles";
/// Clients may notice that these are left out, but reach no more files for it.
const HARMLESS: &str = "accessbasedshareenum aclallowexecutealways aclgroupcontrol adminusers blocksize \
    casesensitive changenotify dedicatedkeytabfile defaultcase deletereadonly deletevetofiles \
    dfreecommand dosfilemode dosfiletimes durablehandles fakeoplocks fstype hidefiles hostmsdfs \
    inheritacls kerberosmethod kernelchangenotify kernelsharemodes level2oplocks locking \
    manglednames mapaclinherit maparchive maphidden mapreadonly mapsystem maxprotocol \
    oplocks passwordserver posixlocking preservecase restrictanonymous servermaxprotocol \
    servermultichannelsupport shortpreservecase spotlight storedosattributes easupport \
    strictallocate strictlocking syncalways templatehomedir templateshell unixextensions volume widelinks \
    allowinsecurewidelinks";

/// What leaving a setting out does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It is taken over, or changes nothing.
    Same,
    /// The nearest thing here.
    Differs(String),
    /// It may keep clients out.
    Unsafe(String),
}

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|known| known == name)
}

/// `ignored`: the settings and modules that the operator has named.
pub(super) fn effect(setting: &str, value: &str, ignored: &[String]) -> Effect {
    if is_without_loss(setting, value) {
        return Effect::Same;
    }
    if setting == "vfsobjects" {
        return of_modules(value, ignored);
    }
    if let Some(advice) = advice(setting, value) {
        return Effect::Differs(advice.to_owned());
    }
    // Options of modules count only with their module.
    let is_harmless = is_in(HARMLESS, setting)
        || setting == "ntlmauth"
        || setting.starts_with("winbind")
        || (setting.contains(':') && setting != "acl_xattr:security_acl_name");
    if is_harmless || ignored.iter().any(|name| name == setting) {
        return Effect::Differs(format!("{value:?} has no equivalent"));
    }
    let because = match setting {
        "include" | "copy" | "configfile" | "configbackend" => {
            "these settings were not read; run the import where `testparm` finds them"
        }
        "forcegroup" => {
            "new files would get their creator's group; run `chmod g+s` on the share's directories instead"
        }
        _ => "it has no equivalent, and may restrict access",
    };
    Effect::Unsafe(format!(
        "{value:?}: {because}. `--ignore {setting}` imports the share without it"
    ))
}

fn of_modules(value: &str, ignored: &[String]) -> Effect {
    let mut modules = words(value);
    modules.retain(|module| !is_in(BUILT_IN, module));
    if let Some(remote) = modules.iter().find(|module| is_in(REMOTE_MODULES, module)) {
        return Effect::Unsafe(format!(
            "with {remote} the path lies in a remote file system: mount that on every node, then import a copy of the file with the path below the mount and without the module"
        ));
    }
    let is_unsafe =
        |module: &&String| !is_in(HARMLESS_MODULES, module) && !ignored.contains(module);
    match modules.iter().find(is_unsafe) {
        Some(module) => Effect::Unsafe(format!(
            "the module {module} is not supported, and it may restrict access. `--ignore {module}` \
             imports the share without it"
        )),
        None if modules.is_empty() => Effect::Same,
        None => Effect::Differs(format!(
            "the module {} is not supported",
            modules.join(", ")
        )),
    }
}

fn advice(setting: &str, value: &str) -> Option<&'static str> {
    Some(match setting {
        "maptoguest" => "only unknown user names become guests, with map-to-guest=on",
        "guestaccount" => "guests are the user nobody; force-user and force-identity change that",
        "recycle:repository" => "the recycle bin is .recycle, with a folder for each day",
        "obeypamrestrictions" => {
            "PAM is not used: disable expired accounts with `holdfast user disable`"
        }
        "usernamemap" => "users log on by their Unix names only",
        "registryshares" => "they are imported if `testparm` lists them",
        "usersharepath" | "usersharemaxshares" => {
            "user shares are not imported: see `net usershare info -l`"
        }
        "strictsync" => "a flush always waits for the disk",
        "smbencrypt" => {
            "the cluster's `encryption` applies, unless `holdfast share set` sets encrypt=on"
        }
        "serversigning" if is_demanded(value) => "`holdfast cluster set signing=required`",
        "serversigning" => "`holdfast cluster set signing=offered`",
        "serverstring" => "`holdfast cluster set comment=TEXT`",
        "workgroup" => "smb.workgroup in the configuration of each node",
        "netbiosname" | "netbiosaliases" => "smb.aliases in the configuration of each node",
        "interfaces" | "bindinterfacesonly" | "smbports" => {
            "listen.smb in the configuration of each node"
        }
        "realm" | "security" | "serverrole" => "`holdfast domain join` joins a domain",
        _ => return None,
    })
}

fn is_without_loss(setting: &str, value: &str) -> bool {
    match setting {
        _ if value.is_empty() || is_in(WITHOUT_MEANING, setting) || is_in(FEATURES, setting) => {
            true
        }
        "createmask"
        | "directorymask"
        | "forcecreatemode"
        | "forcedirectorymode"
        | "inheritpermissions"
        | "invalidusers"
        | "readlist"
        | "writelist"
        | "acl_xattr:ignoresystemacls" => true,
        // They restrict nothing with this value.
        "maxconnections" => value.parse::<i64>().is_ok_and(|most| most <= 0),
        "onlyuser"
        | "inheritowner"
        | "hideunwriteablefiles"
        | "hidespecialfiles"
        | "obeypamrestrictions" => is_no(value),
        "followsymlinks" => is_yes(value),
        "unixcharset" => is_one_of(value, &["UTF-8", "UTF8"]),
        "configbackend" => is_one_of(value, &["file"]),
        // Taken over.
        "path" | "comment" | "readonly" | "validusers" | "hostsallow" | "hostsdeny"
        | "hideunreadable" | "forceuser" | "available" | "printable" => true,
        "smbencrypt" => {
            is_demanded(value)
                || is_yes(value)
                || is_one_of(value, &["default", "if_required", "enabled", "auto"])
        }
        // As they are here anyway.
        "inheritacls" | "ntaclsupport" | "easupport" | "storedosattributes" | "hostmsdfs"
        | "recycle:keeptree" | "recycle:versions" | "oplocks" | "locking" | "strictsync" => {
            is_yes(value)
        }
        "hidefiles" => !value.contains([',', '%']),
        "guestaccount" => is_one_of(value, &["nobody"]),
        "recycle:repository" => value == ".recycle",
        "ntlmauth" => is_one_of(value, &["disabled", "ntlmv2-only"]) || is_no(value),
        "maptoguest" => is_one_of(value, &["never", "bad user"]),
        _ if setting.starts_with("idmapconfig") && is_one_of(value, &["ad", "rfc2307"]) => true,
        "workgroup" => is_one_of(value, &["WORKGROUP"]),
        "security" => is_one_of(value, &["user", "auto"]),
        "serverrole" => is_one_of(value, &["standalone server", "standalone", "auto"]),
        "idmapconfig*:backend" => is_one_of(value, &["tdb"]),
        _ => false,
    }
}
