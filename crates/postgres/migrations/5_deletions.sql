-- Deleted topics and groups whose rows have yet to be removed. Their IDs are never used again.
CREATE TABLE deletions (
  topic_name text NOT NULL,
  is_topic boolean NOT NULL,
  id integer NOT NULL,
  PRIMARY KEY (topic_name, is_topic, id)
);
