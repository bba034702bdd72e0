//! A read-only remote registry (MS-RRP) with the values by which Windows' management tools
//! recognize a server.

use std::future::ready;

use uuid::{Uuid, uuid};

use super::{CallContext, CallFuture, Interface, dispatch};
use crate::association::ContextHandle;
use crate::fault::Fault;
use crate::ndr::{CountedText, NoParameters, Parameters, Varying};
use crate::syntax::{SyntaxId, TransferSyntax};

/// The interface.
pub const WINREG: SyntaxId = SyntaxId::new(uuid!("338cd001-2244-31f1-aaaa-900038001003"), 1, 0);

/// The keys below HKEY_LOCAL_MACHINE. A handle holds the index of its key.
const KEYS: [(&str, &[(&str, &str)]); 9] = [
    ("", &[]),
    ("SOFTWARE", &[]),
    (r"SOFTWARE\Microsoft", &[]),
    (r"SOFTWARE\Microsoft\Windows NT", &[]),
    (
        r"SOFTWARE\Microsoft\Windows NT\CurrentVersion",
        &[("CurrentVersion", "6.3"), ("SystemRoot", r"C:\Windows")],
    ),
    ("SYSTEM", &[]),
    (r"SYSTEM\CurrentControlSet", &[]),
    (r"SYSTEM\CurrentControlSet\Control", &[]),
    (
        r"SYSTEM\CurrentControlSet\Control\ProductOptions",
        &[("ProductType", "ServerNT")],
    ),
];
const REG_SZ: u32 = 1;
/// A registry without separate keys for 32-bit programs.
const VERSION: u32 = 5;

const ERROR_FILE_NOT_FOUND: u32 = 2;
const ERROR_ACCESS_DENIED: u32 = 5;
const ERROR_INVALID_HANDLE: u32 = 6;
const ERROR_INVALID_PARAMETER: u32 = 0x57;
const ERROR_MORE_DATA: u32 = 0xEA;

crate::ndr_parameters! {
    struct KeyRequest {
        key: ContextHandle,
    }

    struct OpenRequest {
        key: ContextHandle,
        path: CountedText,
    }

    struct KeyAnswer {
        key: ContextHandle,
        status: u32,
    }

    struct ValueRequest {
        key: ContextHandle,
        name: CountedText,
        kind: Option<u32>,
        data: Option<Varying<u8>>,
        size: Option<u32>,
    }

    struct ValueAnswer {
        kind: Option<u32>,
        data: Option<Varying<u8>>,
        size: Option<u32>,
        length: Option<u32>,
        status: u32,
    }

    struct VersionAnswer {
        version: u32,
        status: u32,
    }
}

/// The registry, as an interface.
#[derive(Clone, Copy, Debug, Default)]
pub struct Registry;

impl Interface for Registry {
    fn syntax(&self) -> SyntaxId {
        WINREG
    }

    fn speaks(&self, _transfer: TransferSyntax) -> bool {
        true
    }

    fn call(&self, opnum: u16, stub: Vec<u8>, context: CallContext) -> CallFuture {
        match opnum {
            2 => run(&stub, context, open_local_machine),
            5 => run(&stub, context, close),
            15 => run(&stub, context, open_key),
            17 => run(&stub, context, query_value),
            26 => run(&stub, context, version),
            // The other root keys, and the calls that create, delete and set.
            0 | 1 | 3 | 4 | 6..=8 | 21 | 22 | 35 => Box::pin(ready(Err(Fault::ACCESS_DENIED))),
            _ => Box::pin(ready(Err(Fault::OPNUM_OUT_OF_RANGE))),
        }
    }
}

fn run<Q: Parameters, A: Parameters + Send + 'static>(
    stub: &[u8],
    context: CallContext,
    operation: fn(&Q, &CallContext) -> Result<A, Fault>,
) -> CallFuture {
    dispatch(stub, context, |request, context| {
        ready(operation(&request, &context))
    })
}

fn key_of(handle: &ContextHandle, context: &CallContext) -> Result<usize, u32> {
    let index = usize::try_from(handle.uuid.as_u64_pair().0).ok();
    let index = index.filter(|it| *it < KEYS.len() && context.association.holds(handle));
    index.ok_or(ERROR_INVALID_HANDLE)
}

fn opened(index: Result<usize, u32>, context: &CallContext) -> Result<KeyAnswer, Fault> {
    let (key, status) = match index {
        Ok(index) => {
            let id = Uuid::from_u64_pair(index as u64, Uuid::new_v4().as_u64_pair().1);
            (context.association.open_handle_as(id, || {})?, 0)
        }
        Err(status) => (ContextHandle::NULL, status),
    };
    Ok(KeyAnswer { key, status })
}

fn open_local_machine(_: &NoParameters, context: &CallContext) -> Result<KeyAnswer, Fault> {
    opened(
        context
            .is_authenticated()
            .then_some(0)
            .ok_or(ERROR_ACCESS_DENIED),
        context,
    )
}

// MS-RRP 3.1.5.15
fn open_key(request: &OpenRequest, context: &CallContext) -> Result<KeyAnswer, Fault> {
    let index = key_of(&request.key, context).and_then(|parent| {
        let path = format!(r"{}\{}", KEYS[parent].0, request.path.0);
        let found = KEYS
            .iter()
            .position(|(known, _)| known.eq_ignore_ascii_case(path.trim_matches('\\')));
        found.ok_or(ERROR_FILE_NOT_FOUND)
    });
    opened(index, context)
}

fn close(request: &KeyRequest, context: &CallContext) -> Result<KeyAnswer, Fault> {
    let closed =
        key_of(&request.key, context).map(|_| context.association.close_handle(&request.key));
    Ok(KeyAnswer {
        key: ContextHandle::NULL,
        status: closed.err().unwrap_or(0),
    })
}

fn version(request: &KeyRequest, context: &CallContext) -> Result<VersionAnswer, Fault> {
    Ok(VersionAnswer {
        version: VERSION,
        status: key_of(&request.key, context).err().unwrap_or(0),
    })
}

// MS-RRP 3.1.5.17
// A request without a buffer asks for the size.
fn query_value(request: &ValueRequest, context: &CallContext) -> Result<ValueAnswer, Fault> {
    let text = key_of(&request.key, context).and_then(|key| {
        request
            .kind
            .and(request.size)
            .ok_or(ERROR_INVALID_PARAMETER)?;
        let found = KEYS[key]
            .1
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(&request.name.0));
        Ok(found.ok_or(ERROR_FILE_NOT_FOUND)?.1)
    });
    let units = text.iter().flat_map(|text| text.encode_utf16().chain([0]));
    let bytes: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
    let size = u32::try_from(bytes.len()).expect("the values are short");
    let status = match text {
        Err(status) => status,
        Ok(_) if request.data.is_some() && request.size < Some(size) => ERROR_MORE_DATA,
        Ok(_) => 0,
    };
    let data = (status == 0 && request.data.is_some()).then_some(Varying(bytes));
    Ok(ValueAnswer {
        kind: request.kind.map(|_| text.map_or(0, |_| REG_SZ)),
        size: request.size.map(|_| size),
        length: Some(data.as_ref().map_or(0, |_| size)),
        data,
        status,
    })
}
