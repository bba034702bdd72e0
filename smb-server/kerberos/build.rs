//! Declares the calls of MIT's `krb5.h` and `profile.h` that `src/krb5.rs` uses.
#![allow(clippy::expect_used, reason = "a build stops at the first surprise")]

const FUNCTIONS: [&str; 31] = [
    "krb5_init_context",
    "krb5_auth_con_(init|free|setflags|getauthenticator)",
    "krb5_c_encrypt(_length)?",
    "krb5_c_(checksum_length|is_keyed_cksum|make_checksum|verify_checksum)",
    "krb5_find_authdata",
    "krb5_pac_(parse|verify|free)",
    "krb5_free_(authdata|authenticator|checksum_contents|ticket)",
    "krb5_rd_req",
    "krb5_c_string_to_key",
    "krb5_change_password",
    "krb5_chpw_message",
    "krb5_free_context",
    "krb5_free_cred_contents",
    "krb5_free_data_contents",
    "krb5_free_error_message",
    "krb5_free_keyblock_contents",
    "krb5_free_keytab_entry_contents",
    "krb5_free_principal",
    "krb5_free_string",
    "krb5_get_error_message",
    "krb5_get_etype_info",
    "krb5_get_init_creds_password",
    "krb5_init_context_profile",
    "krb5_kt_add_entry",
    "krb5_kt_close",
    "krb5_kt_end_seq_get",
    "krb5_kt_next_entry",
    "krb5_kt_resolve",
    "krb5_kt_start_seq_get",
    "krb5_parse_name",
    "profile_(init_path|release)",
];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-link-lib=krb5");
    println!("cargo:rustc-link-lib=k5crypto");
    let constants = "KRB5KDC_ERR_PREAUTH_FAILED|KRB5KRB_AP_ERR_BAD_INTEGRITY|KRB5_KT_END|ENCTYPE_(AES(128|256)_CTS_HMAC_SHA1_96|ARCFOUR_HMAC)";
    let out = std::env::var_os("OUT_DIR").expect("cargo names it");
    bindgen::Builder::default()
        .header_contents("calls.h", "#include <krb5/krb5.h>\n#include <profile.h>\n")
        .allowlist_function(FUNCTIONS.join("|"))
        .allowlist_var(constants)
        .layout_tests(false)
        .generate_comments(false)
        .generate()
        .expect("krb5.h of MIT's library, which Debian has in libkrb5-dev")
        .write_to_file(std::path::Path::new(&out).join("krb5.rs"))
        .expect("the folder of the build can be written");
}
