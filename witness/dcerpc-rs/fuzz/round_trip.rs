//! What holds for the parameters of every operation, for the fuzz targets of all interfaces.

use dcerpc_rs::TransferSyntax;
use dcerpc_rs::ndr::Parameters;

/// Decodes a stub of one type of parameters, and checks the result.
pub(crate) type Check = fn(&[u8], TransferSyntax);

/// The first byte chooses the transfer syntax and the check; the other bytes are the stub.
pub(crate) fn one_of(checks: &[Check], data: &[u8]) {
    if let Some((choice, stub)) = data.split_first() {
        let syntax = TransferSyntax::ALL[usize::from(choice & 1)];
        checks[usize::from(choice >> 1) % checks.len()](stub, syntax);
    }
}

/// Parameters that decode survive a round trip in both transfer syntaxes.
pub(crate) fn again<P: Parameters + PartialEq + std::fmt::Debug>(
    stub: &[u8],
    syntax: TransferSyntax,
) {
    let Ok(parameters) = P::from_stub(stub, syntax) else {
        return;
    };
    for syntax in TransferSyntax::ALL {
        let written = parameters.to_stub(syntax);
        assert_eq!(P::from_stub(&written, syntax).as_ref(), Ok(&parameters));
    }
}
