//! Stubs of the server and workstation services as a foreign implementation encodes them, and what
//! its endpoint mapper says: read and written back.
#![allow(clippy::unwrap_used, reason = "tests stop at the first surprise")]

mod vectors;

use std::fmt::Debug;

use dcerpc_rs::TransferSyntax;
use dcerpc_rs::epm::{Tower, Transport};
use dcerpc_rs::interface::lsarpc::declaration::{
    Names2Answer, Names3Answer, NamesAnswer, PolicyAnswer, PolicyInformation, Sids2Answer,
    SidsAnswer,
};
use dcerpc_rs::interface::samr::declaration::{
    AliasAnswer, AliasInformation, Connect5Answer, DisplayAnswer, DomainAnswer, EnumerateAnswer,
    GroupAnswer, GroupMembersAnswer, MembersAnswer, NumbersRequest, UserAnswer,
};
use dcerpc_rs::interface::samr::information::{
    DisplayInformation, DisplayedUser, DomainInformation, ENDLESS, GroupInformation, LogonHours,
    NEVER, PasswordRules, UserInformation,
};
use dcerpc_rs::interface::srvsvc::declaration::{
    ServerDetail, ServerInfoAnswer, ShareDetail, ShareEnumAnswer, ShareEnumRequest, ShareInfo1,
    ShareInfo1005, ShareInfoAnswer, ShareInfoRequest, ShareList, TimeOfDayAnswer,
};
use dcerpc_rs::interface::wkssvc::{WorkstationDetail, WorkstationInfoAnswer};
use dcerpc_rs::ndr::Parameters;
use dcerpc_rs::pdu::{Bind, BindAck, Frame, PacketType, Request, Response, encode};

const SAMBA: &str = concat!(
    include_str!("vectors/srvsvc-stubs.hex"),
    "\n",
    include_str!("vectors/lsarpc-stubs.hex"),
    "\n",
    include_str!("vectors/samr-stubs.hex")
);

/// Reads the stub of either syntax; both mean the same, and what we write is the same bytes.
fn read<P: Parameters + PartialEq + Debug>(name: &str) -> P {
    let vectors = vectors::named(SAMBA);
    let [first, second] = TransferSyntax::ALL.map(|syntax| {
        let stub = &vectors[format!(
            "{name} {}",
            if syntax == TransferSyntax::Ndr64 {
                "ndr64"
            } else {
                "ndr20"
            }
        )
        .as_str()];
        let parameters = P::from_stub(stub, syntax).unwrap();
        assert_eq!(&parameters.to_stub(syntax), stub, "{name} {syntax:?}");
        parameters
    });
    assert_eq!(first, second, "{name}");
    first
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn lists_of_shares_are_encoded_as_samba_does() {
    for level in [0, 1, 2, 501] {
        let answer: ShareEnumAnswer = read(&format!("share_enum_answer {level}"));
        assert_eq!(
            (
                answer.list.level,
                answer.list.shares.tag(),
                answer.total,
                answer.status
            ),
            (level, level, 2, 0)
        );
    }
    let ShareList::Level1(Some(shares)) =
        read::<ShareEnumAnswer>("share_enum_answer 1").list.shares
    else {
        panic!("not level 1")
    };
    let expected = ShareInfo1 {
        name: text("data"),
        share_type: 0,
        remark: text("about data"),
    };
    assert_eq!(shares.elements()[0], expected);
    let request: ShareEnumRequest = read("share_enum_request");
    assert_eq!(
        (
            request.server_name,
            request.preferred_bytes_max,
            request.resume
        ),
        (text("\\\\fs1"), u32::MAX, Some(0))
    );
}

#[test]
fn one_share_is_encoded_as_samba_does() {
    for level in [0, 1, 2, 501] {
        let answer: ShareInfoAnswer = read(&format!("share_info_answer {level}"));
        assert_eq!((answer.share.tag(), answer.status), (level, 0));
    }
    let flags = ShareDetail::Level1005(Some(ShareInfo1005 { flags: 0x4000 }));
    assert_eq!(
        read::<ShareInfoAnswer>("share_info_answer 1005"),
        ShareInfoAnswer {
            share: flags,
            status: 0
        }
    );
    assert_eq!(
        read::<ShareInfoRequest>("share_info_request").share_name,
        "data"
    );
}

#[test]
fn what_a_server_says_of_itself_is_encoded_as_samba_does() {
    let ServerDetail::Level101(Some(server)) =
        read::<ServerInfoAnswer>("server_info_answer 101").server
    else {
        panic!("not level 101")
    };
    assert_eq!(
        (server.name, server.version_major, server.comment),
        (text("FS1"), 10, text("here"))
    );
    let ServerDetail::Level102(Some(server)) =
        read::<ServerInfoAnswer>("server_info_answer 102").server
    else {
        panic!("not level 102")
    };
    assert_eq!(
        (server.disconnect_min, server.announce_s, server.user_path),
        (15, 240, text("C:\\"))
    );
    for level in [100, 101, 102] {
        let answer: WorkstationInfoAnswer = read(&format!("workstation_info_answer {level}"));
        assert_eq!(answer.workstation.tag(), level);
    }
    let answer: WorkstationInfoAnswer = read("workstation_info_answer 100");
    let WorkstationDetail::Level100(Some(workstation)) = answer.workstation else {
        panic!("not level 100")
    };
    assert_eq!(
        (workstation.name, workstation.domain),
        (text("FS1"), text("WORKGROUP"))
    );
    let time = read::<TimeOfDayAnswer>("time_of_day_answer").time.unwrap();
    assert_eq!(
        (time.year, time.month, time.day, time.elapsed_s),
        (2023, 11, 14, 1_700_000_000)
    );
}

#[test]
fn names_and_sids_are_encoded_as_samba_does() {
    let answer: SidsAnswer = read("sids_answer");
    let names: Vec<_> = answer
        .names
        .elements()
        .iter()
        .map(|name| (name.kind.0, name.name.0.as_str(), name.domain))
        .collect();
    let unknown = (8, "S-1-5-21-9-9-9-1", u32::MAX);
    assert_eq!(names, [(1, "ann", 0), (4, "Administrators", 1), unknown]);
    let domains = answer.domains.unwrap();
    let sid = domains.domains.elements()[1].sid.as_ref().unwrap();
    assert_eq!((sid.to_string(), answer.status), ("S-1-5-32".into(), 0x107));
    assert_eq!(read::<Sids2Answer>("sids_2_answer").mapped, 2);
    let answer: NamesAnswer = read("names_answer");
    assert_eq!(answer.sids.elements()[0].relative_id, 1000);
    assert_eq!(read::<Names2Answer>("names_2_answer").mapped, 2);
    let answer: Names3Answer = read("names_3_answer");
    let sid = answer.sids.elements()[0].sid.as_ref().unwrap();
    assert_eq!(sid.to_string(), "S-1-5-21-1-2-3-1000");
    let answer: PolicyAnswer = read("policy_answer 5");
    let Some(PolicyInformation::Accounts(domain)) = answer.information else {
        panic!("another class")
    };
    assert_eq!(domain.name.0, "FS1");
}

#[test]
fn sambas_endpoint_mapper_answers_as_ours_does() {
    let capture = vectors::in_order(include_str!("vectors/rpcd-epm.hex"));
    let frames: Vec<Frame> = capture
        .into_iter()
        .map(|(_, pdu)| Frame::parse(pdu).unwrap())
        .collect();
    let [bind, ack, request, response] = &frames[..] else {
        panic!("four PDUs")
    };
    assert_eq!(
        encode(
            PacketType::Bind,
            bind.header.flags,
            1,
            &Bind::decode(bind.body()).unwrap().encode(),
            None
        )
        .unwrap(),
        bind.bytes
    );
    let acknowledged = BindAck::decode(ack.body()).unwrap();
    assert_eq!(acknowledged.secondary_address, "135");
    assert_eq!(
        encode(
            PacketType::BindAck,
            ack.header.flags,
            1,
            &acknowledged.encode(),
            None
        )
        .unwrap(),
        ack.bytes
    );
    let asked = Request::decode(request.body(), false).unwrap();
    assert_eq!((asked.opnum, asked.encode()), (3, request.body().to_vec()));
    // The tower of the answer stands behind the handle, the counts and its own lengths.
    let answer = Response::decode(response.body()).unwrap().stub;
    let start = answer
        .windows(4)
        .rposition(|window| window == [75, 0, 0, 0])
        .unwrap()
        + 4;
    let tower = Tower::decode(&answer[start..start + 75]).unwrap();
    assert_eq!(
        (tower.interface.minor, &tower.transport),
        (
            1,
            &Transport::Tcp {
                port: 49_154,
                address: [127, 0, 1, 1].into()
            }
        )
    );
    assert_eq!(tower.encode(), answer[start..start + 75]);
}

#[test]
fn accounts_are_encoded_as_samba_does() {
    let answer: EnumerateAnswer = read("aliases_answer");
    let entries = answer.entries.unwrap().into_elements();
    let names: Vec<_> = entries
        .iter()
        .map(|entry| (entry.relative_id, entry.name.0.as_str()))
        .collect();
    assert_eq!(names, [(544, "Administrators"), (1001, "painters")]);
    let answer: AliasAnswer = read("alias_answer");
    let Some(AliasInformation::General(name, members, comment)) = answer.information else {
        panic!("not the general information")
    };
    assert_eq!(
        (name.0.as_str(), members, comment.0.as_str()),
        ("painters", 2, "who paint")
    );
    let answer: MembersAnswer = read("members_answer");
    let sid = answer.members.elements()[0].sid.as_ref().unwrap();
    assert_eq!(sid.to_string(), "S-1-5-21-1-2-3-1000");
    let answer: Connect5Answer = read("connect_5_answer");
    assert_eq!((answer.version, answer.revision), (1, 3));
}

#[test]
fn what_is_said_of_accounts_is_encoded_as_samba_does() {
    let answer: DisplayAnswer = read("display_users");
    assert_eq!((answer.total, answer.returned), (200, 100));
    assert_eq!(answer.status, 0x105);
    let DisplayInformation::Users(users) = answer.information else {
        panic!("no users")
    };
    let told = |user: &DisplayedUser| (user.name.0.clone(), user.relative_id, user.control);
    let users: Vec<_> = users.elements().iter().map(told).collect();
    let user = |name: &str, number, control| (name.to_owned(), number, control);
    assert_eq!(users, [user("ann", 1001, 0x210), user("bob", 1002, 0x211)]);
    let answer: DisplayAnswer = read("display_groups");
    assert!(matches!(answer.information, DisplayInformation::Groups(_)));

    let answer: DomainAnswer = read("domain_general");
    let Some(DomainInformation::General(domain)) = answer.information else {
        panic!("not the general information")
    };
    let counts = (domain.users, domain.groups, domain.aliases);
    assert_eq!((domain.name.0.as_str(), counts), ("FILES", (2, 1, 3)));
    assert_eq!(domain.force_logoff, ENDLESS);
    let answer: DomainAnswer = read("domain_lockout");
    let Some(DomainInformation::Lockout(rules)) = answer.information else {
        panic!("no lockout")
    };
    let minutes = i64::from_le_bytes(rules.duration.0) / -600_000_000;
    assert_eq!((rules.threshold, minutes), (10, 15));
    let answer: DomainAnswer = read("domain_passwords");
    assert!(matches!(
        answer.information,
        Some(DomainInformation::Passwords(PasswordRules {
            length_min: 7,
            history: 24,
            ..
        }))
    ));

    let answer: UserAnswer = read("user_control");
    assert_eq!(answer.information, Some(UserInformation::Control(0x210)));
    let answer: UserAnswer = read("user_all");
    let Some(UserInformation::All(user)) = answer.information else {
        panic!("not all")
    };
    assert_eq!((user.relative_id, user.primary_group), (1001, 513));
    assert_eq!(
        (user.times.expires, user.hours),
        (NEVER, LogonHours::always())
    );
    assert_eq!((user.bad_passwords, user.code_page), (1, 4));

    let answer: GroupAnswer = read("group_general");
    let Some(GroupInformation::General(group)) = answer.information else {
        panic!("not the general information")
    };
    assert_eq!((group.name.0.as_str(), group.members), ("None", 2));
    let answer: GroupMembersAnswer = read("group_members");
    assert_eq!(answer.members.unwrap().members, Some(vec![1001, 1002]));
}

/// Clients say that there is room for a thousand.
#[test]
fn names_are_read_as_samba_sends_them() {
    let vectors = vectors::named(SAMBA);
    for (syntax, name) in [
        (TransferSyntax::Ndr20, "numbers_request ndr20"),
        (TransferSyntax::Ndr64, "numbers_request ndr64"),
    ] {
        let request = NumbersRequest::from_stub(&vectors[name], syntax).unwrap();
        let names: Vec<_> = request.names.0.iter().map(|name| name.0.as_str()).collect();
        assert_eq!(names, ["ann", "painters"]);
    }
}

#[test]
fn a_backup_between_sambas_client_and_server() {
    use dcerpc_rs::interface::fsrvp as vss;

    fn same<P: Parameters>(name: &str) -> P {
        let stub = &vectors::named(include_str!("vectors/fsrvp-stubs.hex"))[name];
        let parameters = P::from_stub(stub, TransferSyntax::Ndr20).unwrap();
        assert_eq!(&parameters.to_stub(TransferSyntax::Ndr20), stub, "{name}");
        parameters
    }
    assert_eq!(
        same::<vss::PathRequest>("supported in").share,
        r"\\127.0.0.1\snap\"
    );
    assert_eq!(same::<vss::SupportedAnswer>("supported out").supported, 1);
    assert_eq!(same::<vss::VersionAnswer>("version out").max, 1);
    assert_eq!(same::<vss::ContextRequest>("context in").context, 0);
    let [set, copy] = ["start out", "add out"].map(|name| same::<vss::IdAnswer>(name).id);
    assert_ne!(same::<vss::SetRequest>("start in").set, set);
    assert_eq!(same::<vss::AddRequest>("add in").set, set);
    assert_eq!(same::<vss::TimedRequest>("commit in").timeout_ms, 180_000);
    assert_eq!(same::<vss::StatusAnswer>("commit out").status, 0);
    assert_eq!(same::<vss::MappingRequest>("mapping in").copy, copy);
    let vss::MappingDetail::Level1(Some(mapping)) =
        same::<vss::MappingAnswer>("mapping out").mapping
    else {
        panic!("no mapping")
    };
    assert_eq!(
        (mapping.set, mapping.exposed),
        (set, Some(format!("snap@{{{copy}}}")))
    );
    assert_eq!(
        same::<vss::CopiedAnswer>("copied out").status,
        vss::status::NOT_SUPPORTED
    );
    assert_eq!(same::<vss::DeleteRequest>("delete in").copy, copy);
}

/// Windows makes its backups in NDR64, where pointers and the lengths of strings have 64 bits.
// MS-RPCE 2.2.5
#[test]
fn a_backup_in_ndr64() {
    use dcerpc_rs::interface::fsrvp as vss;

    fn same<P: Parameters>(parts: &[&[u8]]) -> P {
        let parameters = P::from_stub(&parts.concat(), TransferSyntax::Ndr64).unwrap();
        assert_eq!(parameters.to_stub(TransferSyntax::Ndr64), parts.concat());
        parameters
    }
    let wide =
        |numbers: &[u64]| -> Vec<u8> { numbers.iter().flat_map(|it| it.to_le_bytes()).collect() };
    let text = &[&wide(&[4, 0, 4])[..], b"v\0m\0s\0\0\0"].concat();
    let (set, copy, status, pointer) = (&[1; 16], &[2; 16], &[0; 4], 0x2_0000);
    assert_eq!(same::<vss::PathRequest>(&[text]).share, "vms");
    let supported: vss::SupportedAnswer = same(&[&wide(&[1, pointer]), text, status]);
    assert_eq!(supported.owner.unwrap(), "vms");
    assert_eq!(
        same::<vss::AddRequest>(&[copy, set, text]).set.as_bytes(),
        set
    );
    assert_eq!(
        same::<vss::MappingRequest>(&[copy, set, text, &[1, 0, 0, 0]])
            .copy
            .as_bytes(),
        copy
    );
    let fields = wide(&[pointer + 4, pointer + 8, 77]);
    let answer: vss::MappingAnswer =
        same(&[&wide(&[1, pointer]), set, copy, &fields, text, text, status]);
    let vss::MappingDetail::Level1(Some(mapping)) = answer.mapping else {
        panic!("no mapping")
    };
    assert_eq!((mapping.set.as_bytes(), mapping.created), (set, 77));
}
