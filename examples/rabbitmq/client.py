"""A client program for one quorum queue. `kingslayer docs client-programs` describes the protocol."""

import json
import sys

import pika

QUEUE = "jobs"
PERSISTENT = pika.BasicProperties(delivery_mode=2)

for request in map(json.loads, sys.stdin):
    answer = {"type": "ok"}
    try:
        if request["f"] == "open":
            channel = pika.BlockingConnection(pika.ConnectionParameters(request["ip"], heartbeat=0)).channel()
            channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
            channel.confirm_delivery()
        elif request["f"] == "enqueue":
            channel.basic_publish("", QUEUE, json.dumps(request["value"]), PERSISTENT, mandatory=True)
        elif request["f"] == "dequeue":
            delivery, _, body = channel.basic_get(QUEUE)
            answer = {"type": "ok", "value": json.loads(body)} if delivery else {"type": "no"}
        else:
            channel.basic_ack(delivery.delivery_tag)
    except Exception as error:  # even a message that the broker has rejected may be in the queue
        answer = {"type": "fail" if request["f"] == "open" else "info", "error": repr(error)}
    print(json.dumps(answer), flush=True)
