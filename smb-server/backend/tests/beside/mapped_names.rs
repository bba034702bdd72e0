//! Names that SMB cannot say.

use smb_backend::Stability::Cached;

use super::*;

#[test]
fn they_are_listed_read_renamed_and_deleted() {
    let (dir, fs) = share();
    let long = "?".repeat(200);
    sh(
        &dir,
        &format!(
            r#"mkdir d:; cd d:; for n in 'a: b?' 'end ' 'end.' '{long}' $(printf 'M\374'); do printf x >"$n"; done"#
        ),
    );
    let folder = open(&fs, "D\u{F022}");
    let mut names = folder.names().unwrap();
    names.sort();
    assert_eq!(
        names,
        [
            "M\u{F0FC}",
            "a\u{F022} b\u{F025}",
            "end\u{F028}",
            "end\u{F029}",
            &"\u{F025}".repeat(200)
        ]
    );
    let path = |name: &str| format!("d\u{F022}\\{name}");
    for name in &names {
        assert_eq!(folder.entry(name).unwrap().unwrap().metadata.size, 1);
        assert_eq!(read(&fs, &path(&name.to_uppercase())), b"x");
        assert!(
            fs.open(&p(&path(name)), &OpenHow::create_new(FileKind::File))
                .is_err()
        );
    }
    fs.rename(&p(&path(&names[0])), &p(&path(&names[1])), true, Cached)
        .unwrap();
    fs.rename(&p(&path(&names[1])), &p("plain"), false, Cached)
        .unwrap();
    names[2..]
        .iter()
        .for_each(|name| fs.unlink(&p(&path(name)), None, Cached).unwrap());
    fs.remove_dir(&p("d\u{F022}"), None, Cached).unwrap();
    assert_eq!(open(&fs, "").names().unwrap(), ["plain"]);
}

#[test]
fn a_name_that_a_client_has_stored_goes_first() {
    let ((dir, fs), name) = (share(), "a\u{F022}");
    sh(&dir, &format!("printf client >{name}; printf local >a:"));
    assert_eq!(open(&fs, "").names().unwrap(), [name]);
    assert_eq!(read(&fs, name), b"client");
    fs.unlink(&p(name), None, Cached).unwrap();
    assert_eq!(read(&fs, name), b"local");
}

#[test]
fn a_file_that_is_saved_or_moved_keeps_its_name_on_disk() {
    let ((dir, fs), name) = (share(), "a\u{F022}b\u{F025}");
    sh(&dir, "mkdir d; printf old >'a:b?'");
    fs.rename(&p(name), &p(&format!("d\\{name}")), false, Cached)
        .unwrap();
    make(&fs, name, b"new");
    make(&fs, "line\u{F00A}", b"");
    for (path, data) in [("d/a:b?", "old"), ("a:b?", "new"), ("line\u{F00A}", "")] {
        assert_eq!(
            std::fs::read_to_string(dir.path().join(path)).unwrap(),
            data
        );
    }
}
