//! A record with a field of every kind.

use crate::{Field, FieldType, FieldValue, Filterable, TextList};
use serde::Serialize;
use std::collections::BTreeMap;

const ADDRESS: &[Field] = &[
    Field::new("Address", FieldType::Text),
    Field::new("Port", FieldType::Integer),
];
const CHECK: &[Field] = &[
    Field::new("Status", FieldType::Text),
    Field::new("Tags", FieldType::Texts),
];

pub(super) const FIELDS: &[Field] = &[
    Field::new("Name", FieldType::Text),
    Field::new("Port", FieldType::Integer),
    Field::new("Override", FieldType::Boolean),
    Field::new("Tags", FieldType::Texts),
    Field::new("Meta", FieldType::TextMap),
    Field::new("Address", FieldType::Record(ADDRESS)),
    Field::new("Addresses", FieldType::RecordMap(ADDRESS)),
    Field::new("Checks", FieldType::Records(CHECK)),
    Field::new("Nodes", FieldType::Records(CHECK)),
];

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Address {
    pub(super) address: String,
    pub(super) port: i64,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Check {
    pub(super) status: String,
    pub(super) tags: Vec<String>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Sample {
    pub(super) name: String,
    pub(super) port: i64,
    pub(super) r#override: bool,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) address: Address,
    pub(super) addresses: BTreeMap<String, Address>,
    pub(super) checks: Vec<Check>,
    pub(super) nodes: Vec<Check>,
}

pub(super) fn sample() -> Sample {
    let address = Address {
        address: "10.0.0.1".to_owned(),
        port: 8080,
    };
    let check = |status: &str, tags: &[&str]| Check {
        status: status.to_owned(),
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
    };
    Sample {
        name: "web".to_owned(),
        port: 80,
        r#override: true,
        tags: vec!["v1".to_owned(), "v2".to_owned()],
        meta: [("env".to_owned(), "prod".to_owned())].into(),
        addresses: [("lan".to_owned(), address.clone())].into(),
        address,
        checks: vec![check("passing", &["x"]), check("critical", &[])],
        nodes: vec![],
    }
}

impl Filterable for Address {
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        judge(match name {
            "Address" => FieldValue::Text(&self.address),
            "Port" => FieldValue::Integer(self.port),
            _ => FieldValue::Nothing,
        })
    }
}

impl Filterable for Check {
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        judge(match name {
            "Status" => FieldValue::Text(&self.status),
            "Tags" => FieldValue::Texts(TextList::Owned(&self.tags)),
            _ => FieldValue::Nothing,
        })
    }
}

impl Filterable for Sample {
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        judge(match name {
            "Name" => FieldValue::Text(&self.name),
            "Port" => FieldValue::Integer(self.port),
            "Override" => FieldValue::Boolean(self.r#override),
            "Tags" => FieldValue::Texts(TextList::Owned(&self.tags)),
            "Meta" => FieldValue::TextMap(&self.meta),
            "Address" => FieldValue::Record(&self.address),
            "Addresses" => FieldValue::RecordMap(&self.addresses),
            "Checks" => FieldValue::Records(&self.checks),
            "Nodes" => FieldValue::Records(&self.nodes),
            _ => FieldValue::Nothing,
        })
    }
}
