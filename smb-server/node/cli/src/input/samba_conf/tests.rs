//! Files of Samba's, and the shares that they become.

use super::*;

#[test]
fn a_share_is_what_it_was() {
    let conf = SambaConf::parse(
        "\
# comment
[Global]
   workgroup = OFFICE
   Read Only = no
[data]
   directory = /srv/data
   comment = Everything = here
   VALID USERS = ann, @staff +\"old ones\" @\"Domain Users\"
   hosts allow = 192.168.1. 10.0.0.0/255.0.0.0, 2001:db8::/32 \\
      192.0.2.7
   hide unreadable = yes
   browseable = no
   vfs objects = acl_xattr recycle
[print$]
   path = /var/lib/samba/printers
[archive]
   path = /srv/archive
   writable = No
",
    )
    .unwrap();
    let [data, archive] = conf.shares.as_slice() else {
        panic!("{conf:?}")
    };
    assert_eq!(
        *data,
        SambaShare {
            name: "data".into(),
            path: "/srv/data".into(),
            comment: "Everything = here".into(),
            access_based_enumeration: true,
            file_mode: Some("0644".into()),
            directory_mode: Some("0755".into()),
            valid_users: ["ann", "staff", "old ones", "Domain Users"]
                .map(str::to_owned)
                .into(),
            groups: ["staff", "old ones", "Domain Users"]
                .map(str::to_owned)
                .into(),
            hosts_allow: [
                "192.168.1.0/24",
                "10.0.0.0/8",
                "2001:db8::/32",
                "192.0.2.7/32"
            ]
            .map(str::to_owned)
            .into(),
            features: ShareFeatures {
                hidden: true,
                hide_files: vec![".*".into()],
                recycle: true,
                ..ShareFeatures::default()
            },
            ..SambaShare::default()
        }
    );
    assert!(archive.read_only && !data.read_only);
    let told: Vec<&str> = conf.left_out.iter().map(|l| l.setting.as_str()).collect();
    assert_eq!(told, ["workgroup", ""]);
}

#[test]
fn a_share_that_would_let_more_in_is_refused() {
    for restriction in [
        "vfs objects = acl_xattr ceph_new",
        "vfs objects = worm",
        "force group = staff",
        "preexec close = yes",
        "a setting of next year = 1",
        "create mask = rw",
        "[global]\nroot directory = /jail",
        "veto files = /a,b/",
        "hosts deny = ALL",
        "read list = %U\nwriteable = yes",
        "max connections = 5",
        "hosts allow = 192.0.2.\nhosts deny = 192.0.2.7",
        "hosts allow = ALL EXCEPT 192.0.2.7",
        "hosts allow = 192.0.2.\n[global]\nhosts allow = 198.51.100.",
        "hosts deny =\n[global]\nhosts deny = 192.0.2.7",
        "copy = other",
        "include = /etc/samba/a.conf",
        "hosts allow = .example.com",
        "valid users = %U",
        "path = /home/%m",
    ] {
        let conf = SambaConf::parse(&format!("[a]\npath = /a\n{restriction}\n")).unwrap();
        assert!(
            conf.shares.is_empty() && conf.refused.len() == 1,
            "{restriction}: {conf:?}"
        );
    }
}

#[test]
fn a_line_that_says_nothing_is_named() {
    for (text, words) in [
        ("[a]\npath\n", "line 2"),
        (
            "[a]\nread only = maybe",
            "line 2: read only must be yes or no",
        ),
        ("[a", "end with ]"),
    ] {
        let because = SambaConf::parse(text).unwrap_err().to_string();
        assert!(because.contains(words), "{because}");
    }
}

#[test]
fn a_restriction_that_restricts_nothing_refuses_nothing() {
    for setting in [
        "max connections = 0",
        "only user = no",
        "invalid users =",
        "force user =",
        "hosts allow = ALL",
        "read list = @guests",
        "strict sync = yes",
        "vfs objects = acl_xattr, streams_xattr",
    ] {
        let conf = SambaConf::parse(&format!("[a]\npath = /a\n{setting}\n")).unwrap();
        assert_eq!(
            conf,
            SambaConf::parse("[a]\npath = /a").unwrap(),
            "{setting}"
        );
    }
}

#[test]
fn a_setting_without_an_equivalent_is_listed_in_its_section() {
    for (line, words) in [
        ("vfs objects = dirsort", "module dirsort is not supported"),
        ("server signing = mandatory", "signing=required"),
        ("strict sync = no", "waits for the disk"),
        ("smb encrypt = desired", "encrypt=on"),
        ("guest account = ftp", "guests are the user nobody"),
        ("wide links = yes", "no equivalent"),
    ] {
        for section in ["global", "a"] {
            let conf = SambaConf::parse(&format!("[{section}]\n{line}\n[a]\npath = /a")).unwrap();
            let [listed] = conf.left_out.as_slice() else {
                panic!("{line}: {conf:?}")
            };
            assert!(listed.because.contains(words), "{listed:?}");
            assert_eq!((listed.share.as_str(), conf.shares.len()), (section, 1));
        }
    }
}

/// As `testparm` of Samba 4.17 reads them.
#[test]
fn the_line_that_counts_is_sambas() {
    for (text, is_read_only) in [
        ("[a]\nwriteable = yes\nread only = yes", true),
        ("[a]\nread only = yes\nwrite ok = yes", false),
        ("[global]\nwriteable = yes\nread only = yes\n[a]", true),
        ("[a]\n[global]\nread only = no\n[A]", true),
        ("[globals]\nread only = no\n[a] ; a comment", false),
        ("read only = no\n[a]", false),
    ] {
        let share = only_share(&format!("{text}\npath = /a"));
        assert_eq!(share.read_only, is_read_only, "{text}");
    }
}

#[test]
fn values_are_read_in_all_their_forms() {
    let share = only_share(
        "[a]\npath = \"/srv/old %S\"\nsmb encrypt = Enforced\n\
         valid users = +@\"old ones\", @OFFICE\\\"Domain Users\" ann\\\n  bob",
    );
    assert_eq!((share.path.as_str(), share.encrypt), ("/srv/old a", true));
    let users = ["old ones", "OFFICE\\Domain Users", "ann", "bob"];
    assert_eq!(share.valid_users, users);
    assert!(only_share("smb encrypt = required\n[a]\npath = /a\nsmb encrypt = default").encrypt);
}

#[test]
fn a_client_must_pass_the_lists_of_server_and_share() {
    for (global, own, networks) in [
        (
            "hosts deny = ALL\nhosts allow = localhost",
            "",
            "127.0.0.1/32",
        ),
        ("hosts allow = 10.1.", "hosts allow = 10.", "10.1.0.0/16"),
        (
            "hosts allow = 10.",
            "hosts allow = 10.1. 192.0.2.",
            "10.1.0.0/16",
        ),
        ("hosts allow = 10.", "hosts allow = ALL", "10.0.0.0/8"),
    ] {
        let share = only_share(&format!("[global]\n{global}\n[a]\npath = /a\n{own}"));
        assert_eq!(share.hosts_allow, [networks], "{global}; {own}");
    }
}

#[test]
fn a_file_of_sambas_is_told_from_a_nodes() {
    assert!(is_sambas("[global]\n") && is_sambas("[a]\nPath = /a\nbroken"));
}

#[test]
fn the_operator_may_ignore_a_setting_but_no_remote_file_system() {
    let ignored = ["Max Connections", "worm", "glusterfs", "vfs objects"].map(str::to_owned);
    for (line, shares) in [
        ("max connections = 5", 1),
        ("vfs objects = worm", 1),
        ("vfs objects = glusterfs", 0),
    ] {
        let conf = SambaConf::parse_ignoring(&format!("[a]\npath = /\n{line}"), &ignored).unwrap();
        assert_eq!(
            (conf.shares.len(), conf.left_out.len()),
            (shares, shares),
            "{line}"
        );
    }
}

fn only_share(text: &str) -> SambaShare {
    let mut conf = SambaConf::parse(text).unwrap();
    assert_eq!(conf.shares.len(), 1, "{conf:?}");
    conf.shares.remove(0)
}

#[test]
fn the_options_of_an_office_are_taken_over() {
    let conf = SambaConf::parse(
        "[global]\nntlm auth = disabled\nserver min protocol = SMB3_00\n\
         server smb3 encryption algorithms = -AES-128-CCM -AES-256-CCM\n\
         [homes]\nvalid users = %S\n[a]\npath = /a\nguest ok = yes\nveto files = /*.exe/x/\n",
    )
    .unwrap();
    let [homes, a] = conf.shares.as_slice() else {
        panic!("{conf:?}")
    };
    assert!(homes.features.home_folders && homes.path == "/home" && a.features.guest);
    assert_eq!(a.features.veto_files, ["*.exe", "x"]);
    assert_eq!(conf.policy.ntlm, Some(false));
    assert_eq!(conf.policy.min_dialect.unwrap(), "3.0");
    assert_eq!(conf.policy.ciphers.unwrap(), ["aes-256-gcm", "aes-128-gcm"]);
}
