//! Reads values from the XML of AWS's query APIs.

use xmlparser::{ElementEnd, Token, Tokenizer};

/// The maximum length of an element's path, which also limits the depth.
const MAX_PATH_BYTES: usize = 1024;

/// The texts of the elements whose path, such as `/Response/Errors/Error/Code`, is `wanted`.
pub(super) fn texts(body: &[u8], wanted: impl Fn(&str) -> bool) -> Result<Vec<String>, String> {
    let invalid = || "invalid XML".to_owned();
    let (mut path, mut found) = (String::new(), Vec::new());
    for token in Tokenizer::from(std::str::from_utf8(body).map_err(|_| invalid())?) {
        match token.map_err(|_| invalid())? {
            Token::ElementStart { local, .. }
                if path.len() + local.as_str().len() < MAX_PATH_BYTES =>
            {
                path.extend(["/", local.as_str()])
            }
            Token::ElementStart { .. } => return Err("the XML is nested too deeply".to_owned()),
            Token::ElementEnd {
                end: ElementEnd::Close(..) | ElementEnd::Empty,
                ..
            } => {
                path.truncate(path.rfind('/').ok_or_else(invalid)?);
                if path.is_empty() {
                    return Ok(found);
                }
            }
            Token::Text { text } if wanted(&path) && !text.as_str().trim().is_empty() => {
                found.push(unescaped(text.as_str().trim()))
            }
            _ => {}
        }
    }
    Err(invalid())
}

fn unescaped(text: &str) -> String {
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&apos;", "'"),
        ("&amp;", "&"),
    ];
    entities
        .iter()
        .fold(text.to_owned(), |text, (entity, character)| {
            text.replace(entity, character)
        })
}
