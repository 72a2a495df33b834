//! The fields in JSON schemas: those of the HTTP API, of the resource, and of the chart's values.

use serde_json::Value;

use super::Surface;

/// The body of errors, which is the same on all routes and so is listed once.
const PROBLEM: &str = "application/problem+json";

/// Who writes a value.
#[derive(Clone, Copy)]
enum Direction {
    /// Users, who rely on optional fields staying optional.
    Input,
    /// Raftduck. Users rely on required fields being there.
    Output,
}

pub(super) fn routes(openapi: &Value) -> Surface {
    let mut walk = Walk::new(openapi);
    for (path, methods) in members(&openapi["paths"]) {
        for (method, operation) in members(methods) {
            walk.operation(&format!("{} {path}", method.to_uppercase()), operation);
        }
    }
    walk.surface
}

pub(super) fn resource(definition: &Value) -> Surface {
    let (mut walk, spec) = (Walk::new(definition), &definition["spec"]);
    let names = members(&spec["names"]).flat_map(|(_, names)| items(names)).filter_map(Value::as_str);
    walk.surface.add(text(&spec["group"]), names);
    for version in items(&spec["versions"]).filter(|version| version["served"] == true) {
        let name = text(&version["name"]);
        walk.surface.add(name, members(&version["subresources"]).map(|(name, _)| name.as_str()));
        walk.schema(name, &version["schema"]["openAPIV3Schema"], Direction::Input);
    }
    walk.surface
}

pub(super) fn chart(schema: &Value) -> Surface {
    let mut walk = Walk::new(schema);
    walk.schema("values", schema, Direction::Input);
    walk.surface
}

struct Walk<'a> {
    document: &'a Value,
    /// The references that lead to the current schema. A recursive one is followed once.
    references: Vec<&'a str>,
    surface: Surface,
}

impl<'a> Walk<'a> {
    fn new(document: &'a Value) -> Self {
        Self { document, references: Vec::new(), surface: Surface::default() }
    }

    fn operation(&mut self, route: &str, operation: &'a Value) {
        for parameter in items(&operation["parameters"]) {
            let name = format!("{route} {} {}", text(&parameter["in"]), text(&parameter["name"]));
            self.surface.add(&name, (parameter["required"] != true).then_some("optional"));
            self.schema(&name, &parameter["schema"], Direction::Input);
        }
        for (media, body) in members(&operation["requestBody"]["content"]) {
            self.schema(&format!("{route} request {media} $"), &body["schema"], Direction::Input);
        }
        for (status, response) in members(&operation["responses"]) {
            if let Some(problem) = response["content"].get(PROBLEM) {
                self.schema(&format!("{PROBLEM} $"), &problem["schema"], Direction::Output);
            } else {
                let headers = members(&response["headers"]).map(|(name, _)| name.as_str());
                self.surface.add(&format!("{route} {status}"), headers);
            }
            for (media, body) in members(&response["content"]).filter(|(media, _)| *media != PROBLEM) {
                self.schema(&format!("{route} {status} {media} $"), &body["schema"], Direction::Output);
            }
        }
    }

    /// Adds a value and all within it by their paths, so the names of schemas may change.
    fn schema(&mut self, path: &str, schema: &'a Value, direction: Direction) {
        self.surface.add(path, items(&schema["type"]).filter_map(Value::as_str));
        for choice in items(&schema["enum"]).chain(items(&schema["const"])) {
            self.surface.add(path, [choice.to_string().as_str()]);
        }
        if let Some(default) = schema.get("default").filter(|default| !default.is_object() && !default.is_array()) {
            self.surface.add(path, [format!("default {default}").as_str()]);
        }
        if let Some(reference) = schema["$ref"].as_str().filter(|reference| !self.references.contains(reference))
            && let Some(target) = self.document.pointer(reference.trim_start_matches('#'))
        {
            self.references.push(reference);
            self.schema(path, target, direction);
            self.references.pop();
        }
        for (keyword, suffix) in
            [("allOf", ""), ("anyOf", ""), ("oneOf", ""), ("items", "[]"), ("additionalProperties", ".*")]
        {
            for inner in items(&schema[keyword]).filter(|inner| inner.is_object()) {
                self.schema(&format!("{path}{suffix}"), inner, direction);
            }
        }
        for (name, field) in members(&schema["properties"]) {
            let path = format!("{path}.{name}");
            let is_required = items(&schema["required"]).any(|required| required == name);
            let presence = match direction {
                Direction::Input => (!is_required).then_some("optional"),
                Direction::Output => is_required.then_some("required"),
            };
            self.surface.add(&path, presence);
            self.schema(&path, field, direction);
        }
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// The items of a list, or a single value. Schemas allow both in many places.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter(|item| !item.is_null())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_are_found_through_alternatives_and_recursive_references() {
        let node = json!({"$ref": "#/definitions/node"});
        let fields = json!({"kind": {"enum": ["a"]}, "children": {"type": "array", "items": node}});
        let schema = json!({
            "anyOf": [node, {"type": "null"}],
            "definitions": {"node": {"type": "object", "required": ["kind"], "properties": fields}},
        });
        let expected =
            "values: null, object\nvalues.children: array, optional\nvalues.children[]\nvalues.kind: \"a\"\n";
        assert_eq!(chart(&schema).to_string(), expected);
    }
}
