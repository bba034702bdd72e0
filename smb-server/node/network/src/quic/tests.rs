//! Certificate chains against the lists, and against the check of a new server certificate.

use persistence_model::QuicKeys;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, DnValue, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::UnixTime;

use super::{
    access::{AccessLists, Unmatched},
    pem::fingerprint,
    server_chain,
    server_name::KnownNames,
};

struct Issued(Certificate, Issuer<'static, KeyPair>);

fn issue(name: &str, by: Option<&Issued>, change: impl FnOnce(&mut CertificateParams)) -> Issued {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.distinguished_name.push(DnType::CommonName, name);
    change(&mut params);
    let certificate = match by {
        Some(by) => params.signed_by(&key, &by.1),
        None => params.self_signed(&key),
    };
    Issued(certificate.unwrap(), Issuer::new(params, key))
}

fn authority(name: &str, by: Option<&Issued>) -> Issued {
    issue(name, by, |it| {
        it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
    })
}

fn admits(trusted: &[&Issued], allow: &[&str], deny: &[&str], sent: &[&Issued]) -> bool {
    let [trusted, sent] =
        [trusted, sent].map(|all| all.iter().map(|it| it.0.der().clone()).collect::<Vec<_>>());
    let [allow, deny] = [allow, deny].map(|all| all.iter().map(|it| (*it).to_owned()).collect());
    AccessLists::new(trusted, allow, deny).admits(&sent)
}

// MS-SMB2 3.3.1.18
#[test]
fn one_match_anywhere_in_the_chain_denies() {
    let root = authority("Root", None);
    let laptops = authority("Laptops CA", Some(&root));
    let own = issue("laptop", Some(&laptops), |_| ());
    let prints = [&root, &laptops, &own].map(|it| fingerprint(it.0.der()));
    let names = ["issuer:root", "issuer:Laptops CA", "issuer:CN=Laptops CA"];
    for (trusted, sent) in [
        (&[&root][..], &[&own, &laptops][..]),
        (&[&root, &laptops], &[&own]),
    ] {
        assert!(admits(trusted, &[], &["issuer:Phones"], sent));
        for entry in prints.iter().map(String::as_str).chain(names) {
            assert!(
                !admits(trusted, &["issuer:Laptops CA"], &[entry], sent),
                "{entry}"
            );
        }
    }
}

#[test]
fn the_other_ecdsa_signature_of_a_denied_certificate_is_denied() {
    for curve in [
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
    ] {
        let (params, key) = (
            CertificateParams::default(),
            KeyPair::generate_for(curve).unwrap(),
        );
        let root = Issued(params.self_signed(&key).unwrap(), Issuer::new(params, key));
        let lost = issue("laptop", Some(&root), |_| ()).0.der().clone();
        let admitted = |deny| {
            let lists = AccessLists::new(vec![root.0.der().clone()], Vec::new(), deny);
            let forms = super::ecdsa::other_forms(&lost);
            forms
                .chunks(1)
                .filter(|sent| sent[0] != lost && lists.admits(sent))
                .count()
        };
        assert_eq!(
            (admitted(Vec::new()), admitted(vec![fingerprint(&lost)])),
            (1, 0)
        );
    }
}

#[test]
fn a_certificate_outside_the_verified_path_allows_nothing() {
    let root = authority("Root", None);
    let [laptops, phones] = ["Laptops", "Phones"].map(|name| authority(name, Some(&root)));
    let [laptop, phone] = [&laptops, &phones].map(|by| issue("device", Some(by), |_| ()));
    let prints = [&laptops, &laptop].map(|it| fingerprint(it.0.der()));
    for entry in [&*prints[0], &prints[1], "issuer:Laptops"] {
        assert!(admits(&[&root], &[entry], &[], &[&laptop, &laptops]));
        assert!(!admits(
            &[&root],
            &[entry],
            &[],
            &[&phone, &laptop, &laptops, &phones]
        ));
    }
    assert!(!admits(&[&root], &[], &[], &[]));
    assert!(!admits(&[&laptops], &[], &[], &[&phone, &phones]));
}

#[test]
fn entries_that_may_deny_nobody_are_recognized() {
    let last = issue("Last", None, |it| {
        it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))
    });
    let root = authority("Root", None);
    for (entry, client_authorities, expected) in [
        ("issuer:Root", root.0.pem(), None),
        ("issuer:Root", String::new(), Some(Unmatched::NoClientCa)),
        ("issuer:Root", last.0.pem(), Some(Unmatched::NoSuchIssuer)),
        ("issuer:Rot", root.0.pem(), Some(Unmatched::UnknownIssuer)),
    ] {
        let keys = QuicKeys {
            chain: String::new(),
            key: String::new(),
            client_authorities,
            reset_secret: [0; 32],
        };
        assert_eq!(Unmatched::of(entry, &keys), expected);
    }
}

#[test]
fn a_server_chain_that_clients_would_refuse_is_refused() {
    let verify = |chain: &[&Issued]| {
        let pem: String = chain.iter().map(|it| it.0.pem()).collect();
        server_chain::verify(&pem, UnixTime::now()).map_err(|error| error.to_string())
    };
    let root = authority("Root", None);
    let [middle, renewed] = [(); 2].map(|()| authority("Servers", Some(&root)));
    let good = issue("files", Some(&middle), |_| ());
    for chain in [
        &[&good][..],
        &[&good, &middle],
        &[&good, &root, &middle],
        &[&root],
    ] {
        assert_eq!(verify(chain), Ok(()));
    }
    let early = issue("files", Some(&middle), |it| {
        it.not_before = date_time_ymd(3000, 1, 1)
    });
    let expired = issue("Servers", Some(&root), |it| {
        it.not_after = date_time_ymd(2000, 1, 1)
    });
    let of_client = issue("files", Some(&middle), |it| {
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
    });
    let cannot_sign = issue("files", Some(&middle), |it| {
        it.key_usages = vec![KeyUsagePurpose::KeyEncipherment]
    });
    let below_server = issue("below", Some(&good), |_| ());
    let marked = authority("files", Some(&middle));
    assert_eq!(verify(&[&marked, &middle]), Ok(()));
    let marked_of_client = issue("files", None, |it| {
        it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    for (chain, cause) in [
        (&[&early][..], "not valid before"),
        (&[&good, &expired], "CN=Servers has expired"),
        (&[&cannot_sign], "digitalSignature"),
        (&[&below_server, &good], "constraint CA"),
        (&[&marked, &renewed], "append that of CN=Servers"),
        (&[&marked_of_client], "serverAuth"),
        (&[&of_client], "serverAuth"),
        (&[&good, &root], "append that of CN=Servers"),
        (&[&good, &renewed], "append that of CN=Servers"),
    ] {
        let error = verify(chain).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

/// An authority with this common name, and a client certificate from it.
#[test]
fn joined_pem_files_keep_all_their_certificates() {
    let issuer = authority("Issuer", None);
    let own = issue("files", Some(&issuer), |_| ());
    for between in ["", " ", "\u{FEFF}", "\r\n\u{FEFF}"] {
        let joined = [own.0.pem().trim_end(), &issuer.0.pem()].join(between);
        let chain = super::pem::certificates(&joined, "the file").unwrap();
        assert_eq!(
            chain,
            [own.0.der().clone(), issuer.0.der().clone()],
            "{between:?}"
        );
    }
}

fn issued_by(name: DnValue) -> (Issued, Issued) {
    let root = issue("", None, |it| {
        it.distinguished_name.push(DnType::CommonName, name)
    });
    let own = issue("laptop", Some(&root), |_| ());
    (root, own)
}

#[test]
fn an_issuer_matches_in_every_string_type() {
    let (umlaut, ascii) = ("Büro CA", "Office CA");
    for (typed, name) in [
        (umlaut, DnValue::BmpString(umlaut.try_into().unwrap())),
        (umlaut, DnValue::UniversalString(umlaut.try_into().unwrap())),
        (umlaut, DnValue::Utf8String(" BU\u{308}RO  CA".to_owned())),
        (ascii, DnValue::TeletexString(ascii.try_into().unwrap())),
        (ascii, DnValue::PrintableString(ascii.try_into().unwrap())),
        (ascii, DnValue::Ia5String(ascii.try_into().unwrap())),
    ] {
        let (root, own) = issued_by(name.clone());
        let shown = super::name::display(super::pem::parsed(root.0.der()).unwrap().subject());
        for entry in [typed, &shown].map(|name| format!("issuer:{name}")) {
            assert!(!admits(&[&root], &[], &[&entry], &[&own]), "{name:?}");
            assert!(
                admits(&[&root], &[&entry], &["issuer:Other"], &[&own]),
                "{name:?}"
            );
        }
    }
}

#[test]
fn an_issuer_that_cannot_be_decoded_is_denied_and_not_allowed() {
    let (root, own) = issued_by("Office\0".into());
    assert!(admits(&[&root], &[], &[], &[&own]));
    assert!(!admits(&[&root], &[], &["issuer:Other"], &[&own]));
    assert!(!admits(&[&root], &["issuer:Office"], &[], &[&own]));
}

#[test]
fn a_server_certificate_needs_the_name_that_clients_use() {
    for (new, previous, stated, is_accepted) in [
        ("files.a.test", "", None, true),
        ("*.a.test", "", None, true),
        ("nas.a.test", "", None, true),
        ("www.a.test", "", None, false),
        ("nas.b.test", "", None, false),
        ("*.test", "", None, false),
        ("files..test", "", None, false),
        ("www.a.test", "", Some("www.a.test"), true),
        ("files.a.test", "", Some("www.a.test"), false),
        ("www.a.test", "www.a.test", None, true),
        ("*.a.test", "www.a.test", None, true),
        ("files.b.test", "files.a.test", None, false),
        ("www.a.test", "www.a.test files.a.test", None, false),
    ] {
        let issued = rcgen::generate_simple_self_signed([new.to_owned()]).unwrap();
        let known = KnownNames {
            stated,
            previous: &previous
                .split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>(),
            net_name: "FILES",
            aliases: &["nas.a.test".to_owned()],
        };
        let verified = known.verify(&issued.cert.pem());
        assert_eq!(verified.is_ok(), is_accepted, "{new}: {verified:?}");
    }
}
