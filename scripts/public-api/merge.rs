//! Joins the rustdoc JSON of several crates, as if they were one.
//!
//! rustdoc describes a re-export from another crate only by its name, and numbers the items of each crate from zero.
//! `public_api` follows a re-export only within one document.

use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet};

/// An item's kind and the path of its definition, which are the same in every crate that mentions it.
type Definition = (String, String);

/// The items of all crates, with one ID each.
#[derive(Default)]
pub(crate) struct MergedCrates {
    pub(crate) index: Map<String, Value>,
    pub(crate) paths: Map<String, Value>,
    /// The ID of each crate's root module, by the crate's name.
    pub(crate) roots: HashMap<String, u64>,
    ids: HashMap<Definition, u64>,
    last_id: u64,
}

impl MergedCrates {
    pub(crate) fn of(documents: Vec<Value>) -> MergedCrates {
        let mut merged = MergedCrates::default();
        for document in documents {
            merged.add(document);
        }

        merged.attach_trait_impls();
        merged
    }

    fn add(&mut self, mut document: Value) {
        let mut new_ids = HashMap::new();
        let mut taken = HashSet::new();
        for (old, summary) in take_items(&mut document["paths"]) {
            let mut id = self.id_of(&summary);

            // Items in different function bodies or impls can share a path.
            if !taken.insert(id) {
                id = self.new_id();
            }
            new_ids.insert(old, id);
            self.paths.insert(id.to_string(), summary);
        }

        for (_, mut item) in take_items(&mut document["index"]) {
            // A crate's document also holds the traits of others that it implements.
            if item["crate_id"] != 0 {
                continue;
            }

            // These are most of a document, and no listing shows them.
            if item["inner"]["impl"]["blanket_impl"].is_object() {
                continue;
            }

            item["links"] = Value::Object(Map::new());
            self.renumber(&mut item["id"], &mut new_ids);
            self.renumber(&mut item["inner"], &mut new_ids);
            self.index.insert(item["id"].to_string(), item);
        }

        let root = new_ids[&document["root"].as_u64().expect("the root's ID")];
        let name = self.index[&root.to_string()]["name"].as_str();
        self.roots.insert(name.expect("a name").to_owned(), root);
    }

    fn id_of(&mut self, summary: &Value) -> u64 {
        let definition = (summary["kind"].to_string(), summary["path"].to_string());
        if let Some(&id) = self.ids.get(&definition) {
            return id;
        }

        let id = self.new_id();
        self.ids.insert(definition, id);
        id
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Every number in an item's description is an ID.
    fn renumber(&mut self, value: &mut Value, new_ids: &mut HashMap<u64, u64>) {
        match value {
            Value::Number(number) => {
                let old = number.as_u64().expect("an ID");
                *number = (*new_ids.entry(old).or_insert_with(|| self.new_id())).into();
            }
            Value::Array(values) => {
                for value in values {
                    self.renumber(value, new_ids);
                }
            }
            Value::Object(fields) => {
                for value in fields.values_mut() {
                    self.renumber(value, new_ids);
                }
            }
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }

    /// Lists each impl with its type and its trait, which may be of another crate than the impl.
    fn attach_trait_impls(&mut self) {
        let mut attachments = Vec::new();
        for item in self.index.values() {
            let block = &item["inner"]["impl"];
            if !block["trait"].is_object() {
                continue;
            }

            let owners = [&block["for"]["resolved_path"]["id"], &block["trait"]["id"]];
            attachments.extend(owners.map(|owner| (owner.to_string(), item["id"].clone())));
        }

        for (owner, block) in attachments {
            let impls = self.index.get_mut(&owner).and_then(impls_of);
            if let Some(impls) = impls
                && !impls.contains(&block)
            {
                impls.push(block);
            }
        }
    }
}

/// The entries of a map from IDs.
fn take_items(map: &mut Value) -> impl Iterator<Item = (u64, Value)> + use<> {
    let entries = std::mem::take(map.as_object_mut().expect("a map from IDs"));
    entries
        .into_iter()
        .map(|(id, item)| (id.parse().expect("an ID"), item))
}

fn impls_of(item: &mut Value) -> Option<&mut Vec<Value>> {
    let description = item["inner"].as_object_mut()?.values_mut().next()?;
    let (_, impls) = description
        .as_object_mut()?
        .iter_mut()
        .find(|(name, _)| ["impls", "implementations"].contains(&name.as_str()))?;
    impls.as_array_mut()
}
