apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringhold
spec:
  template:
    metadata:
      labels:
        ringhold/closed: null # `kubectl apply` leaves the NetworkPolicy of the base behind, if that was applied before
    spec:
      containers:
        - name: ringhold
          env:
            - name: RINGHOLD_TRUST
              value: everyone
            - name: RINGHOLD_FIRST_USERS_DIR # the first user would close the cluster at once
              $patch: delete
          volumeMounts:
            - mountPath: /run/secrets/ringhold-users
              $patch: delete
      volumes:
        - name: users
          $patch: delete
