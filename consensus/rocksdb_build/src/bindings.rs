//! Translates the declarations of RocksDB's `c.h` to Rust.
//!
//! Only the forms that occur in this header are supported: structs, anonymous enums, functions and
//! function pointers. The header's version is pinned, and any other form fails the build.
//!
//! The header is split into tokens, and each declaration is matched as a slice pattern:
//!
//! ```text
//! extern int f(const char* name);
//! unsafe extern "C" { pub fn f(_: *const libc::c_char) -> libc::c_int; }
//! ```
//!
//! Each parser below returns `None` for a form that it does not know.

/// C types and their Rust equivalents. The first match wins, so longer names come first.
const TYPES: [(&[&str], &str); 15] = [
    (&["unsigned", "long", "long"], "libc::c_ulonglong"),
    (&["unsigned", "char"], "libc::c_uchar"),
    (&["unsigned", "int"], "libc::c_uint"),
    (&["unsigned"], "libc::c_uint"),
    (&["void"], VOID),
    (&["char"], "libc::c_char"),
    (&["int"], "libc::c_int"),
    (&["double"], "f64"),
    (&["size_t"], "usize"),
    (&["int32_t"], "i32"),
    (&["int64_t"], "i64"),
    (&["uint8_t"], "u8"),
    (&["uint16_t"], "u16"),
    (&["uint32_t"], "u32"),
    (&["uint64_t"], "u64"),
];

const VOID: &str = "libc::c_void";

/// Translates a preprocessed header, which has no comments or macros.
pub(crate) fn translate(header: &str) -> Result<String, String> {
    // Surround the punctuation with spaces, so that whitespace separates all tokens.
    let pad = |text: String, symbol: char| text.replace(symbol, &format!(" {symbol} "));
    let padded = "(){}[],;*=".chars().fold(header.to_owned(), pad);
    let tokens: Vec<&str> = padded.split_whitespace().collect();

    let translated = split(&tokens, ";").map(|tokens| {
        declaration(tokens).ok_or_else(|| format!("unknown form of declaration: {}", tokens.join(" ")))
    });
    let mut items = translated.collect::<Result<Vec<_>, _>>()?;

    // C allows a declaration to be repeated.
    items.sort();
    items.dedup();
    Ok(items.join("\n"))
}

/// Translates one declaration, given without its semicolon.
fn declaration(tokens: &[&str]) -> Option<String> {
    match tokens {
        // An opaque struct, which is only used through pointers.
        ["typedef", "struct", _, name] => Some(format!("#[repr(C)] pub struct {name}([u8; 0]);")),
        ["typedef", "struct", _, "{", fields @ .., "}", name] => {
            let field = |field| variable(field).map(|(name, rust_type)| format!("pub {name}: {rust_type}, "));
            let fields: String = split(fields, ";").map(field).collect::<Option<_>>()?;
            Some(format!("#[repr(C)] #[derive(Clone, Copy)] pub struct {name} {{ {fields}}}"))
        }
        ["typedef", alias @ ..] => {
            variable(alias).map(|(name, rust_type)| format!("pub type {name} = {rust_type};"))
        }
        ["enum", "{", variants @ .., "}"] => constants(variants),
        ["extern", function @ ..] => {
            let (result, [name, "(", parameters @ .., ")"]) = leading_type(function)? else { return None };
            Some(format!("unsafe extern \"C\" {{ pub fn {name}{}; }}", signature(parameters, &result)?))
        }
        _ => None,
    }
}

/// Translates the variants of an enum to constants. As in C, a variant without a value is one more
/// than the previous one.
fn constants(variants: &[&str]) -> Option<String> {
    let mut next = "0".to_owned();
    let constant = |variant: &[&str]| {
        let (name, value) = match variant {
            [name] => (name, next.clone()),
            [name, "=", value @ ..] => (name, value.join(" ")),
            _ => return None,
        };
        next = format!("{name} + 1");
        Some(format!("pub const {name}: libc::c_uint = {value};"))
    };
    split(variants, ",").map(constant).collect()
}

/// Parses a parameter, field or type alias, and returns its name and type.
fn variable<'a>(tokens: &'a [&'a str]) -> Option<(&'a str, String)> {
    // An array parameter is a pointer to its element.
    if let [element @ .., name, "[", "]"] = tokens {
        return Some((name, leading_type(&[element, &["*"]].concat())?.0));
    }

    let (rust_type, rest) = leading_type(tokens)?;
    let callback = |list| Some(format!("Option<unsafe extern \"C\" fn{}>", signature(list, &rust_type)?));
    match rest {
        [] => Some(("_", rust_type)),
        [name] => Some((name, rust_type)),
        // Function pointers, without and with a name.
        ["(", "*", ")", "(", parameters @ .., ")"] => Some(("_", callback(parameters)?)),
        ["(", "*", name, ")", "(", parameters @ .., ")"] => Some((name, callback(parameters)?)),
        _ => None,
    }
}

/// Returns the part of a Rust signature that follows the function's name: `(_: u8) -> f64`.
fn signature(parameters: &[&str], result: &str) -> Option<String> {
    let parameters = split(parameters, ",").filter(|parameter| *parameter != ["void"]);
    let parameters = parameters.map(|parameter| Some(format!("_: {}", variable(parameter)?.1)));
    let list = parameters.collect::<Option<Vec<_>>>()?.join(", ");
    Some(if result == VOID { format!("({list})") } else { format!("({list}) -> {result}") })
}

/// Parses the type at the start of `tokens`, and returns it with the remaining tokens.
fn leading_type<'a>(tokens: &'a [&'a str]) -> Option<(String, &'a [&'a str])> {
    let mut is_const = tokens.starts_with(&["const"]);
    let tokens = &tokens[usize::from(is_const)..];

    // A name that is not in `TYPES`, such as `rocksdb_t`, is the same in Rust.
    let known = TYPES.iter().find_map(|(words, rust_type)| Some((rust_type, tokens.strip_prefix(*words)?)));
    let (rust_type, mut rest) = known.or_else(|| tokens.split_first())?;
    let mut rust_type = (*rust_type).to_owned();

    // Each `*` adds a pointer, which is `*const` if the type that it points to is `const`.
    while let [modifier @ ("*" | "const"), after @ ..] = rest {
        if *modifier == "*" {
            rust_type = format!("*{} {rust_type}", if is_const { "const" } else { "mut" });
        }
        is_const = *modifier == "const";
        rest = after;
    }
    Some((rust_type, rest))
}

/// Splits at the separators outside brackets.
fn split<'a>(tokens: &'a [&'a str], separator: &'a str) -> impl Iterator<Item = &'a [&'a str]> {
    let mut depth = 0;
    let is_separator = move |token: &&str| {
        depth += i32::from(matches!(*token, "(" | "{")) - i32::from(matches!(*token, ")" | "}"));
        depth == 0 && *token == separator
    };
    tokens.split(is_separator).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declarations_keep_their_types() {
        for (header, expected) in [
            ("extern void f(void);", "pub fn f();"),
            (
                "extern const db_t* f(size_t*, unsigned level);",
                "(_: *mut usize, _: libc::c_uint) -> *const db_t",
            ),
            (
                "extern void f(const db_t* const all[], const db_t**);",
                "*const *const db_t, _: *mut *const db_t",
            ),
            (
                "typedef double (*cb)(uint8_t, bool b);",
                "cb = Option<unsafe extern \"C\" fn(_: u8, _: bool) -> f64>",
            ),
            ("enum { a = 1 << 2, b, };", "a: libc::c_uint = 1 << 2;pub const b: libc::c_uint = a + 1;"),
            ("typedef struct s { size_t size; } s;", "pub struct s { pub size: usize, }"),
        ] {
            let translated = translate(header).unwrap();
            assert!(translated.contains(expected), "{translated}");
        }
    }

    #[test]
    fn unknown_forms_are_rejected() {
        for header in ["union u { int a; };", "extern int count;", "extern void f(int values[3]);"] {
            assert!(translate(header).is_err(), "{header}");
        }
    }
}
