//! Authorization data restrict a ticket, so a server refuses those that it does not understand,
//! unless they are wrapped in AD-IF-RELEVANT (RFC 4120 5.2.6). GSSAPI ignores them and cannot list
//! them: the request is decrypted once more.

#[cfg(test)]
mod tests;

use std::ptr;

use super::{Handle, Krb5Error, Library, Pac, data, sys, text};

/// AD-IF-RELEVANT, AD-KDC-ISSUED and AD-CAMMAC, which may be ignored (RFC 4120, RFC 7751); the PAC
/// and the negotiation of encryption types; the entries of MS-KILE 2.2.5 to 2.2.7.
const KNOWN: [i32; 9] = [1, 4, 96, 128, 129, 141, 142, 143, 144];

/// Checks an AP-REQ that GSSAPI has accepted with this keytab. Gives the ticket's PAC, if that is
/// signed.
pub(crate) fn check_authorization_data(
    keytab: &str,
    request: &[u8],
) -> Result<Option<Pac>, Krb5Error> {
    let library = Library::for_tickets()?;
    let (name, mut keytab) = (text(keytab)?, ptr::null_mut());
    // SAFETY: the context and the name live.
    library
        .check(unsafe { sys::krb5_kt_resolve(library.context, name.as_ptr(), &raw mut keytab) })?;
    let keytab = Handle {
        library: &library,
        keytab,
    };
    let (types, pac) = types_in(&keytab, request)?;
    match types.into_iter().find(|kind| !KNOWN.contains(kind)) {
        Some(kind) => Err(Krb5Error(format!(
            "the logon is restricted by authorization data of the unknown type {kind}"
        ))),
        None => Ok(pac),
    }
}

/// The types of the outermost authorization data in the ticket and in the authenticator, and the
/// signed PAC.
fn types_in(keytab: &Handle<'_>, request: &[u8]) -> Result<(Vec<i32>, Option<Pac>), Krb5Error> {
    let (context, request) = (keytab.library.context, data(request));
    let (mut exchange, mut ticket, mut authenticator) =
        (ptr::null_mut(), ptr::null_mut(), ptr::null_mut());
    let (mut types, mut pac) = (Vec::new(), Ok(None));
    // SAFETY: everything that is read lives. The library fills ticket and authenticator on success;
    // their lists are null or end with null. Each is released once, and null may be released.
    let code = unsafe {
        let mut code = sys::krb5_auth_con_init(context, &raw mut exchange);
        if code == 0 {
            // Without flags no replay cache is used.
            sys::krb5_auth_con_setflags(context, exchange, 0);
            code = sys::krb5_rd_req(
                context,
                &raw mut exchange,
                &raw const request,
                ptr::null(),
                keytab.keytab,
                ptr::null_mut(),
                &raw mut ticket,
            );
        }
        if code == 0 {
            code = sys::krb5_auth_con_getauthenticator(context, exchange, &raw mut authenticator);
        }
        if code == 0 {
            pac = Pac::of_ticket(keytab, &*ticket);
            for mut list in [
                (*(*ticket).enc_part2).authorization_data,
                (*authenticator).authorization_data,
            ] {
                while let Some(element) = list.as_ref().and_then(|element| element.as_ref()) {
                    types.push(element.ad_type);
                    list = list.add(1);
                }
            }
        }
        sys::krb5_free_authenticator(context, authenticator);
        sys::krb5_free_ticket(context, ticket);
        sys::krb5_auth_con_free(context, exchange);
        code
    };
    keytab.library.check(code)?;
    Ok((types, pac?))
}
