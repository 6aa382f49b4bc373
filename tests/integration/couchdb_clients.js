// Uses a CouchDB API as applications do: node couchdb_clients.js CLIENT URL_OF_A_NEW_DATABASE
const assert = require('assert/strict');
const {randomBytes} = require('crypto');
const {PassThrough, Readable} = require('stream');
const {setTimeout: sleep} = require('timers/promises');

const [client, url] = process.argv.slice(2);
const {origin, pathname, username, password} = new URL(url);
const headers = {Authorization: `Basic ${btoa(`${username}:${password}`)}`};
const open = () => require('nano')({url: origin, headers});
const until = async condition => {
  while (!(await condition())) await sleep(50);
};

const clients = {
  async rxdb() {
    const {createRxDatabase} = require('rxdb');
    const couchdb = require('rxdb/plugins/replication-couchdb');
    const properties = {id: {type: 'string', maxLength: 20}, text: {type: 'string'}};
    const schema = {version: 0, primaryKey: 'id', type: 'object', properties};
    const device = async name => {
      const storage = require('rxdb/plugins/storage-memory').getRxStorageMemory();
      const database = await createRxDatabase({name, storage, multiInstance: false});
      const {todos} = await database.addCollections({todos: {schema}});
      const fetch = couchdb.getFetchWithCouchDBAuthorization(username, password);
      const options = {url: `${origin}${pathname}/`, fetch, live: true, pull: {}, push: {}};
      couchdb.replicateCouchDB({replicationIdentifier: name, collection: todos, ...options});
      return () => todos;
    };
    const [phone, laptop] = [await device('phone'), await device('laptop')];
    const todo = todos => todos().findOne('milk').exec();
    await phone().insert({id: 'milk', text: 'buy'});
    await until(() => todo(laptop));
    await (await todo(laptop)).incrementalPatch({text: 'bought'});
    await until(async () => (await todo(phone)).text === 'bought');
    await (await todo(phone)).incrementalRemove();
    await until(async () => !(await todo(laptop)));
  },

  async nano() {
    const [db, data] = [open().use(pathname.slice(1)), randomBytes(300000)];
    const first = await db.insert({size: 1}, 'a');
    await assert.rejects(db.insert({size: 2}, 'a'), {statusCode: 409});
    await db.attachment.insert('a', 'data', data, 'image/png', {rev: first.rev});
    await db.multipart.insert({size: 2}, [{name: 'data', data, content_type: 'image/png'}], 'b');
    for (const id of 'ab') assert(data.equals(await db.attachment.get(id, 'data')));
    assert.equal((await db.find({selector: {size: {$gt: 1}}})).docs[0]._id, 'b');
    await db.destroy('a', (await db.fetch({keys: ['a']})).rows[0].doc._rev);
    assert.deepEqual((await db.changes()).results.map(row => !!row.deleted), [false, true]);
  },

  async couchbackup() {
    const {backup, restore} = require('@cloudant/couchbackup');
    const run = (task, from, to) =>
      new Promise((done, fail) => task(from, to, {}, error => (error ? fail(error) : done())));
    const [server, name, file, chunks] = [open(), pathname.slice(1), new PassThrough(), []];
    await server.use(name).bulk({docs: Array.from({length: 30}, (_, number) => ({number}))});
    await run(backup, url, file.on('data', chunk => chunks.push(chunk)));
    await server.db.create(`${name}-copy`);
    await run(restore, Readable.from(chunks), `${url}-copy`);
    const all = name => server.use(name).list({include_docs: true});
    assert.deepEqual(await all(`${name}-copy`), await all(name));
  },
};

clients[client]().then(() => process.exit(0));
