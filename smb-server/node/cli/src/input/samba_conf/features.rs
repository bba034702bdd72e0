//! Samba's settings that become further options of a share, or settings of the cluster.

use admin_api::{
    policy::{CIPHERS, PolicyChange},
    shares::{FeatureChange, ShareFeatures},
};

use super::{
    LeftOut, Of,
    syntax::{Settings, is_one_of, unquoted, words},
};

/// The endings of a path that give each user a directory.
const PER_USER: [&str; 2] = ["/%U", "/%u"];

impl Of<'_> {
    pub(super) fn is_homes(&self) -> bool {
        self.section.name.eq_ignore_ascii_case("homes")
    }

    /// The directory that holds one for each user, if the share is of that kind.
    pub(super) fn parent_of_homes(&self) -> Option<&str> {
        let Some(path) = self.said("path").map(unquoted) else {
            return self.is_homes().then_some("/home");
        };
        let path = path.trim_end_matches('/');
        let mut endings = PER_USER.into_iter().chain(self.is_homes().then_some("/%S"));
        endings.find_map(|ending| path.strip_suffix(ending))
    }

    /// A setting of the share, or of the whole server.
    fn anywhere(&self, key: &str) -> Option<&str> {
        self.said(key).or(self.global.get(key).map(String::as_str))
    }

    /// A list like `/a/b*/` with commas between its patterns.
    fn patterns(&self, key: &str) -> Result<String, LeftOut> {
        let text = self.said(key).map(unquoted).unwrap_or_default();
        if text.contains([',', '%']) || text.contains("/../") {
            if self.ignored.iter().any(|name| name == key) {
                return Ok(String::new());
            }
            return Err(self.left_out(
                key,
                "patterns with commas, or for single users, are not supported".to_owned(),
            ));
        }
        Ok(text.replace('/', ","))
    }

    pub(super) fn features(&self) -> Result<ShareFeatures, LeftOut> {
        let modules = words(self.said("vfsobjects").unwrap_or_default());
        let has = |module: &str| modules.iter().any(|loaded| loaded == module);
        let mut change = FeatureChange {
            guest: Some(
                self.is_on("guestok", false) && self.anywhere("restrictanonymous") != Some("2"),
            ),
            hidden: Some(!self.is_on("browseable", true)),
            home_folders: Some(self.parent_of_homes().is_some()),
            recycle: Some(has("recycle")),
            dfs_root: Some(self.is_on("msdfsroot", false)),
            apple: Some(has("fruit")),
            time_machine: Some(has("fruit") && self.is_on("fruit:timemachine", false)),
            posix: Some(self.is_on("smb3unixextensions", false)),
            shared_use: Some(self.is_on("kerneloplocks", false)),
            ..FeatureChange::default()
        };
        let dot_files = if self.is_on("hidedotfiles", true) {
            ".*"
        } else {
            ""
        };
        let caching = self.said("cscpolicy").unwrap_or("manual");
        let of_module = |module, key| self.said(key).filter(|_| has(module)).unwrap_or_default();
        let is_audited = ["audit", "extd_audit", "full_audit"].into_iter().any(has);
        for (setting, option, text) in [
            ("vetofiles", "veto-files", &*self.patterns("vetofiles")?),
            (
                "hidefiles",
                "hide-files",
                &format!(
                    "{dot_files},{}",
                    self.patterns("hidefiles").unwrap_or_default()
                ),
            ),
            (
                "cscpolicy",
                "offline-caching",
                if is_one_of(caching, &["disable"]) {
                    "off"
                } else {
                    caching
                },
            ),
            (
                "recycle:exclude",
                "recycle-exclude",
                &words(&of_module("recycle", "recycle:exclude").replace('|', ",")).join(","),
            ),
            (
                "fruit:timemachinemaxsize",
                "time-machine-size",
                of_module("fruit", "fruit:timemachinemaxsize"),
            ),
            ("vfsobjects", "audit", if is_audited { "all" } else { "" }),
        ] {
            change
                .set(option, text)
                .map_err(|because| self.left_out(setting, because.to_string()))?;
        }
        Ok(ShareFeatures::default().with(change))
    }
}

/// The settings of the cluster that the section `global` asks for.
pub(super) fn policy(global: &Settings) -> PolicyChange {
    let said = |key: &str| global.get(key).map(String::as_str);
    let is = |key, words: &[&str]| said(key).is_some_and(|value| is_one_of(value, words));
    let is_ad = |(key, value): (&String, &String)| {
        key.starts_with("idmapconfig") && key.ends_with(":backend") && is_one_of(value, &["ad"])
    };
    let mut change = PolicyChange {
        ntlm: is("ntlmauth", &["disabled"]).then_some(false),
        map_to_guest: is("maptoguest", &["bad user", "bad password"]).then_some(true),
        id_mapping: global.iter().any(is_ad).then(|| "rfc2307".to_owned()),
        ..PolicyChange::default()
    };
    // Those of SMB1 restrict nothing here.
    if let Some(dialect) = said("serverminprotocol")
        .or(said("minprotocol"))
        .filter(|dialect| dialect.to_uppercase().starts_with("SMB"))
    {
        _ = change.set("min-dialect", dialect);
    }
    if let Some(ciphers) = said("serversmb3encryptionalgorithms") {
        _ = change.set("ciphers", &cipher_list(ciphers));
    }
    change
}

/// smb.conf(5): names with `-` are taken out of the default list, which has all.
fn cipher_list(text: &str) -> String {
    let named = words(&text.to_lowercase());
    if !named.iter().any(|name| name.starts_with(['-', '+'])) {
        return named.join(",");
    }
    let kept = CIPHERS
        .iter()
        .rev()
        .filter(|cipher| !named.contains(&format!("-{cipher}")));
    kept.copied().collect::<Vec<_>>().join(",")
}
